/** An expected error. The message says what happened, the hint what to do next. */
export class Failure extends Error {
  readonly hint: string | undefined;

  constructor(message: string, hint?: string, cause?: unknown) {
    super(message, { cause });
    this.name = "Failure";
    this.hint = hint;
  }
}

/** A request or a command has reached its time limit. */
export class TimeoutFailure extends Failure {}
