import { FileSetLayout } from "../../replica/disk/files/file-set-layout.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import type { Election } from "../../member/election/election.ts";
import { LeaseElection } from "../../member/election/lease-election.ts";
import { LogElection } from "../../member/election/log-election.ts";
import { probeDisk } from "../../member/failures/disk-check.ts";
import { FileRecords } from "../../member/file-records.ts";
import type { MemberEnd } from "../../member/member-end.ts";
import { Member } from "../../member/member.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { KnownDamage } from "../../replica/disk/known-damage.ts";
import { NamingFile } from "../../member/successor/naming-file.ts";
import { FileTail } from "../../member/tail/file-tail.ts";
import { connectBucket } from "./connect-bucket.ts";
import { describeData } from "./describe-data.ts";
import { WiredReplica } from "./wired-replica.ts";
import { wrapped, type Wiring } from "./wiring.ts";

/** A member whose parts are connected, and that is ready to run. */
export interface MadeMember {
  readonly member: Member;
  /**
   * Returns the parts that replicate this disk, or undefined until the member has connected to the
   * bucket.
   */
  replica(): WiredReplica | undefined;
  /**
   * Runs `Member.run`, with the checks of the disk and the bucket in the background. Also rejects
   * if the bucket fails its conformance check.
   */
  run(signal: AbortSignal): Promise<MemberEnd>;
}

/**
 * Builds a member from its parts, without starting it and without any I/O. The sidecar and the
 * simulator both use this function, so they run the same member.
 */
export function makeMember(wiring: Wiring): MadeMember {
  const { config, system, logger, problems } = wiring;
  const { layout } = config.ship;
  const folders = new LocalFolders(layout.dataDirectory);
  const damage = wrapped(wiring, "damage", new KnownDamage(logger));
  const connect = wrapped(wiring, "connect", (signal) => connectBucket(wiring, signal));
  const { bodyBytesMax } = config.member.successor.pieces;
  const tail = new FileTail(folders, bodyBytesMax, { ...system, logger });

  const ended = new AbortController();
  const unsafe = new AbortController();
  let replica: WiredReplica | undefined;
  let checks: Promise<unknown> | undefined;
  const member = new Member(config.member, {
    ...system,
    logger,
    problems,
    records: new FileRecords(system.fs, folders.root, logger),
    probeDisk: () => probeDisk(system.fs, folders.root),
    election: wrapped(wiring, "election", makeElection(wiring)),
    makeElection: () => makeElection(wiring),
    master: wiring.master,
    peers: wiring.peers,
    tail: wrapped(wiring, "tail", tail),
    naming: new NamingFile(system.fs, folders.root, wiring.bootId),
    quarantineTail: (claimAfter) => tail.quarantine(claimAfter),
    connect: async (signal) => {
      replica = new WiredReplica(wiring, await connect(signal), damage);
      checks = Promise.all([
        replica.run(problems, ended.signal),
        replica.bucket.conformance.run(ended.signal).catch((error: unknown) => {
          if (!ended.signal.aborted) unsafe.abort(error);
        }),
      ]);
      return replica.replication;
    },
    isRetryable: wiring.isRetryable,
    damage,
    describeData: () => describeData({ ...system, layout: new FileSetLayout(layout) }),
    hooks: wiring.hooks,
  });

  const run = async (signal: AbortSignal): Promise<MemberEnd> => {
    const scope = new Scope(signal, unsafe.signal);
    try {
      const end = await member.run(scope.signal);
      unsafe.signal.throwIfAborted();
      return end;
    } finally {
      scope.close();
      ended.abort(new Error("the member has ended"));
      await checks;
      await tail.close();
    }
  };
  return { member, replica: () => replica, run };
}

/**
 * Creates the election: through the Kubernetes Lease if `lease` is given, and otherwise through the
 * log.
 */
function makeElection({ config, system, logger, problems, lease }: Wiring): Election {
  const { member, nonce, leaseMs } = config.member;
  const deps = { ...system, logger };
  if (lease === undefined) return new LogElection({ member, leaseMs }, deps);
  const self = { uid: lease.podUid, nonce };
  return new LeaseElection({ member, leaseMs, self }, { ...deps, problems, ...lease });
}
