// The supported majors of posthog-node. Version 5 has two capture protocols, and the current one only v1.
import { PostHog } from 'posthog-node'
import { PostHog as PostHog5 } from 'posthog-node-5'

export const MODES = ['v0', 'v1', 'current']

export function newPostHog(mode, token, options) {
  if (mode === 'current') return new PostHog(token, options)
  process.env.POSTHOG_CAPTURE_MODE = mode
  const client = new PostHog5(token, options)
  delete process.env.POSTHOG_CAPTURE_MODE
  return client
}
