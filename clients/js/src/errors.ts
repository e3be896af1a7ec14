/** The base of the client's errors. Each states its name, because minifiers rename classes. */
export class TallymanError extends Error {
  override name = 'TallymanError';
}

/** Retries reached the deadline. A batch may have been stored: send it again with the same ID. */
export class Unavailable extends TallymanError {
  override name = 'Unavailable';
}

/** The history lacks the cursor's event. Rebuild what was derived from it. */
export class RolledBack extends TallymanError {
  override name = 'RolledBack';
}

/** The server cannot read its history beyond the last event returned. */
export class ReadFailed extends TallymanError {
  override name = 'ReadFailed';
}

/** The server refused the request. `body` has all fields of the response. */
export class ApiError extends TallymanError {
  override name = 'ApiError';
  declare readonly status: number;
  declare readonly code: string;
  declare readonly body: Record<string, unknown>;

  constructor(status: number, body: Record<string, unknown>) {
    const { error: code, message, ...fields } = body;
    super(`${status} ${code}: ${message}`);
    Object.assign(this, fields, { status, code, body });
  }
}

export class InvalidEvents extends ApiError {
  override name = 'InvalidEvents';
  declare readonly errors: { index: number; code: string; message: string }[];
}

export class Conflict extends ApiError {
  override name = 'Conflict';
  declare readonly source: string;
}

export class FrontierConflict extends Conflict {
  override name = 'FrontierConflict';
  declare readonly stream: string;
  declare readonly expected_frontier: string | null;
  declare readonly actual_frontier: string | null;
}

export class BatchIdConflict extends Conflict {
  override name = 'BatchIdConflict';
  declare readonly batch_id: string;
  declare readonly batch_digest: string;
  declare readonly events: number;
}

export class SourceRetired extends Conflict {
  override name = 'SourceRetired';
  declare readonly final_frontier: string;
  declare readonly retirement_event_id: string;
}
