"""Sends a batch in one of the capture protocols: "posthog", "v1", "segment" or "native"."""
import time
import uuid

from capture_kit import rfc3339


def send(project, dialect, events, headers=None, **batch):
    if dialect == "posthog":
        return project.batch(events, headers, **batch)
    if dialect == "segment":
        return project.door.post("/v1/b", {"batch": events, "writeKey": project.token, **batch}, headers)
    if dialect == "native":
        return project.native(events)
    now = rfc3339(time.time())
    events = [{"uuid": str(uuid.uuid4()), "timestamp": now, **event} for event in events]
    return project.door.post("/i/v1/analytics/events", {"created_at": now, "batch": events, **batch}, {
        "Authorization": f"Bearer {project.token}", "PostHog-Sdk-Info": "test/1", "PostHog-Attempt": "1",
        "PostHog-Request-Id": str(uuid.uuid4()), "PostHog-Request-Timestamp": now, **(headers or {})})
