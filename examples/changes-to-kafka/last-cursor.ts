import {
  Consumer,
  FetchIsolationLevels,
  IS_CONTROL,
  ListOffsetTimestamps,
  type BaseOptions,
} from "@platformatic/kafka";

const FETCH_BYTES = 1 << 20;

/**
 * Reads the cursor of the last committed `resolved` line from the topic. Returns undefined if
 * nothing was ever committed. Throws if Kafka has already deleted that line.
 */
export async function lastCursor(client: BaseOptions, topic: string): Promise<string | undefined> {
  // It joins no group, but the client needs a name.
  const consumer = new Consumer({ ...client, groupId: client.clientId });
  try {
    const offsetAt = async (timestamp: bigint): Promise<bigint> =>
      (await consumer.listOffsets({ topics: [topic], timestamp })).get(topic)?.[0] ?? 0n;
    const first = await offsetAt(ListOffsetTimestamps.EARLIEST);
    let end = await offsetAt(ListOffsetTimestamps.LATEST);

    // Search backward in growing steps, because the topic may end with a long aborted transaction.
    for (let count = 16n; end > first; count *= 2n) {
      const start = end - count > first ? end - count : first;
      const line = await lastCommitted(consumer, topic, start, end);
      if (line !== undefined) return cursorOf(line);
      end = start;
    }

    if (first > 0n) throw new Error(`Kafka has deleted the last cursor of ${topic}`);
    return undefined;
  } finally {
    await consumer.close();
  }
}

/** Returns the cursor in a JSON line of the change stream. Throws if the line has none. */
function cursorOf(line: string): string {
  const { cursor } = JSON.parse(line) as { cursor?: string };
  if (cursor === undefined) throw new Error(`Another program has written to the topic: ${line}`);
  return cursor;
}

/**
 * Fetches partition 0 from offset `start` to at least `end`, and returns the value of the last
 * committed record, or undefined if there is none.
 */
async function lastCommitted(
  consumer: Consumer,
  topic: string,
  start: bigint,
  end: bigint,
): Promise<string | undefined> {
  const found = (await consumer.metadata({ topics: [topic] })).topics.get(topic);
  const node = found?.partitions[0]?.leader;
  if (found === undefined || node === undefined) throw new Error(`There is no topic ${topic}`);

  const wanted = { partition: 0, currentLeaderEpoch: -1, lastFetchedEpoch: -1 };
  let last: string | undefined;
  for (let fetchOffset = start; fetchOffset < end;) {
    const partitions = [{ ...wanted, fetchOffset, partitionMaxBytes: FETCH_BYTES }];
    const { responses } = await consumer.fetch({
      node,
      topics: [{ topicId: found.id, partitions }],
      isolationLevel: FetchIsolationLevels.READ_COMMITTED,
    });
    // The batches of aborted transactions arrive without their records.
    for (const batch of responses[0]?.partitions[0]?.records ?? []) {
      if ((batch.attributes & IS_CONTROL) === 0) {
        last = batch.records.at(-1)?.value?.toString() ?? last;
      }
      fetchOffset = batch.firstOffset + BigInt(batch.lastOffsetDelta) + 1n;
    }
  }
  return last;
}
