import { hasCode } from "../../src/base/errors.ts";
import type { Tail, TailContent } from "../../src/member/tail/tail.ts";
import type { Profile, SuccessorPlan, SuccessorScript } from "../profile.ts";
import { inScript } from "./in-script.ts";
import { overriding } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

// The comments name the broken rules of the model checkers in models/.

const nothingAfter = (last: number): TailContent => ({ last, pieces: [] });

function withFault(tailFault: SuccessorPlan["tailFault"]): (profile: Profile) => Partial<Profile> {
  return ({ successor }) => (successor ? { successor: { ...successor, tailFault } } : {});
}

/** `changes` gets the name of the member, and is called for each of its runs. */
function inTail(
  script: SuccessorScript,
  changes: (tail: Tail, member: string) => Partial<Tail>,
  change?: (profile: Profile) => Partial<Profile>,
): PlantedBug {
  let member = "";
  return {
    ...inScript(script, {}, change),
    config: (config) => {
      ({ member } = config);
      return config;
    },
    tail: (tail) => overriding(tail, changes(tail, member)),
  };
}

/** `skips-the-rest` */
function releaseWithoutRest(): PlantedBug {
  return inTail("LostPrimary", () => ({ read: async (_, after) => nothingAfter(after) }));
}

/** `repeats-pieces` */
function repeatLoggedPiece(): PlantedBug {
  return inTail("LostPrimary", (tail) => ({
    read: (connection, after, bytesMax) => tail.read(connection, Math.max(0, after - 1), bytesMax),
  }));
}

/** `tail-in-memory` */
function keepTailInMemory(): PlantedBug {
  return inTail("LostBoth", (tail) => {
    let hasPieces = false;
    return {
      append: (...given) => {
        hasPieces = true;
        return tail.append(...given);
      },
      read: async (connection, after, bytesMax) =>
        hasPieces ? await tail.read(connection, after, bytesMax) : nothingAfter(after),
    };
  });
}

/** `clears-on-connect`: a standby prepares its tail before each connection. */
function clearTailOnConnect(): PlantedBug {
  return inTail("DamagedTail", (tail) => {
    let isCleared = false;
    return {
      prepare: (...given) => {
        isCleared = true;
        return tail.prepare(...given);
      },
      append: (...given) => {
        isCleared = false;
        return tail.append(...given);
      },
      read: async (connection, after, bytesMax) =>
        isCleared ? nothingAfter(after) : await tail.read(connection, after, bytesMax),
    };
  });
}

/** `names-members`: a member with a new volume counts as the owner of an empty tail. */
function trustNewVolume(): PlantedBug {
  const ids = new Map<string, string>();
  return inTail(
    "DamagedTail",
    (tail, member) => ({
      prepare: async (...given) => {
        const id = await tail.prepare(...given);
        if (!ids.has(member)) ids.set(member, id);
        return id;
      },
      id: async () => ids.get(member),
      read: async (connection, after, bytesMax) =>
        (await tail.id()) === ids.get(member)
          ? await tail.read(connection, after, bytesMax)
          : nothingAfter(after),
    }),
    withFault("Wipe"),
  );
}

/** A tail from a snapshot of the volume counts as complete. */
function trustRolledBackTail(): PlantedBug {
  return inTail(
    "DamagedTail",
    (tail) => ({
      read: async (connection, after, bytesMax) => {
        const { last, pieces } = await tail.read(connection, after, bytesMax);
        return { last: Math.max(last, after), pieces };
      },
    }),
    withFault("RollBack"),
  );
}

/** A damaged tail counts as a shorter one. */
function ignoreDamagedTail(): PlantedBug {
  return inTail(
    "DamagedTail",
    (tail) => ({
      read: (connection, after, bytesMax) =>
        tail.read(connection, after, bytesMax).catch((error: unknown) => {
          if (hasCode(error, "TailDamaged")) return nothingAfter(after);
          throw error;
        }),
    }),
    withFault("Flip"),
  );
}

/** `takes-old-pieces`: those of an earlier connection. */
function takeOldPieces(): PlantedBug {
  const connections = new Set<string>();
  return inTail(
    "DamagedTail",
    (tail) => ({
      append: (connection, ...rest) => {
        connections.add(connection);
        return tail.append(connection, ...rest);
      },
      read: async (connection, after, bytesMax) => {
        for (const each of connections) {
          const content = await tail.read(each, after, bytesMax);
          if (content.last > 0) return content;
        }
        return await tail.read(connection, after, bytesMax);
      },
    }),
    withFault("RollBack"),
  );
}

/** `drops-too-early`: a tail drops pieces that the log doesn't have yet. */
function dropPiecesEarly(): PlantedBug {
  return inTail("LostPrimary", (tail) => ({
    read: async (connection, after, bytesMax) => {
      const { last, pieces } = await tail.read(connection, after, bytesMax);
      return { last, pieces: pieces.slice(-1) };
    },
  }));
}

/** `primary-skips-sync` and `successor-skips-sync` */
function skipTailSync(role: "Primary" | "Standby"): PlantedBug {
  let run = { term: AbortSignal.abort() };
  return {
    ...inScript("LostBoth"),
    fs: (fs) => {
      const own = (run = { term: AbortSignal.abort() });
      return overriding(fs, {
        open: async (path, ...rest) => {
          const handle = await fs.open(path, ...rest);
          const skips =
            path.includes("/tail-files/") &&
            !path.endsWith(".tmp") &&
            own.term.aborted === (role === "Standby");
          return skips ? { ...handle, sync: async () => undefined } : handle;
        },
      });
    },
    peers: (peers) => {
      const own = run;
      return overriding(peers, {
        accept: (onConnection, signal) => peers.accept(onConnection, (own.term = signal)),
      });
    },
  };
}

export const tailBugs: Readonly<Record<string, () => PlantedBug>> = {
  releaseWithoutRest,
  repeatLoggedPiece,
  keepTailInMemory,
  clearTailOnConnect,
  trustNewVolume,
  trustRolledBackTail,
  ignoreDamagedTail,
  takeOldPieces,
  dropPiecesEarly,
  skipSyncOfPrimary: () => skipTailSync("Primary"),
  skipSyncOfSuccessor: () => skipTailSync("Standby"),
};
