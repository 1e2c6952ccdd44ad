import { approximateDuration, approximateSize } from "../../runtime/config/units.ts";

/** The rate of uploads that the estimate assumes, which a network of 1 Gbit/s allows. */
const BYTES_PER_SECOND = 100 * 1024 ** 2;

/**
 * Says what the first upload of `bytes` of existing data means for the master's clients with this
 * `durability`, and how to avoid a pause.
 */
export function firstUploadText(durability: string, bytes: number): string {
  if (durability === "Async") return "Until the data is uploaded, no write is protected.";

  const seconds = bytes / BYTES_PER_SECOND;
  const time = seconds < 1 ? "less than a second" : `about ${approximateDuration(seconds)}`;
  const waiting = durability === "OnReply" ? "All replies" : "Writes";
  return `${waiting} wait until the data is uploaded, which takes ${time} for ${approximateSize(bytes)} at ${approximateSize(BYTES_PER_SECOND)} per second. To avoid that pause, start with \`durability: Async\`, and change it after the upload.`;
}
