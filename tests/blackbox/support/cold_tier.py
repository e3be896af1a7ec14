"""Settings and queries that the cold tier's tests share."""
TABLE = "tallyman.events_v2"
DISKS = f"SELECT arraySort(groupUniqArray(_disk_name)) FROM {TABLE} WHERE received_at < '2025-07-01'"


def cold_flags(bucket, directory, endpoint=None):
    minio, keys = bucket.minio, directory / "keys"
    keys.write_text(f"[default]\naws_access_key_id = {minio.access_key}\naws_secret_access_key = {minio.secret_key}\n")
    keys.chmod(0o600)
    return ["--cold-url", f"{endpoint or minio.url}/{bucket.name}/events/", "--cold-region", minio.region,
            "--cold-credentials-file", str(keys), "--cold-after-days", "30"]


def insert_old(project, count, day, raw_bytes=10):
    return (f"INSERT INTO {TABLE} (project, uuid, received_at, event, raw) SELECT '{project}', generateUUIDv4(), "
            f"'{day}', toString(number), repeat('x', {raw_bytes}) FROM numbers({count})")
