import type { ReadEntry } from "../../formats/entry.ts";
import { Image } from "../../formats/image.ts";
import type { ImageState } from "../../formats/image-state.ts";
import type { Appended, Draft, LogWriter } from "../../log/log-types.ts";

/** The image as the durable entries of the log make it. */
export class DurableImage {
  readonly #image: Image;
  readonly #writer: LogWriter;

  constructor(state: ImageState, writer: LogWriter) {
    this.#image = new Image(state);
    this.#writer = writer;
  }

  /** The number of files. */
  get files(): number {
    return this.#image.files.size;
  }

  /** A copy that later entries don't change. */
  state(): ImageState {
    return this.#image.state();
  }

  apply(draft: Draft, { position, size }: Appended): void {
    const { epoch, writer } = this.#writer;
    const { kind, more, sequences, operations } = draft;
    // What folding does not read is left empty.
    const header: ReadEntry["header"] = {
      version: 1,
      cluster: "",
      slot: position.slot,
      epoch,
      kind,
      previous: "",
      writer,
      wallTimeMs: 0,
      more,
      sequences,
    };
    this.#image.push({ header, operations, position, size });
  }
}
