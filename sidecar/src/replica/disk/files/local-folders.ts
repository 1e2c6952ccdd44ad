/**
 * The paths of the files in `<data>/.metamaster/`, where MetaMaster keeps everything of its own.
 */
export class LocalFolders {
  readonly root: string;
  /** The local state (local-state.ts). */
  readonly state: string;
  /** How much of a primary's MANIFESTs the log covers (covered-manifests.ts). */
  readonly covered: string;
  /** The journal of MetaMaster's own files that the state doesn't list (own-files.ts). */
  readonly ownFiles: string;
  /** The uid of the cluster that was initialized for this directory. */
  readonly founder: string;
  /** This file exists if the member has replaced its pod for new start inputs (change-mark.ts). */
  readonly inputsChanged: string;
  /** Socket of the process that uses the directory (`InstanceLock`). */
  readonly alive: string;
  /** Downloaded tables by digest. Kept over a restart, so that nothing is downloaded twice. */
  readonly incoming: string;
  /** New files before they are renamed into place. */
  readonly staging: string;

  /** When the files were verified (disk-verifier.ts). */
  readonly verified: string;
  /** Hard links that keep the primary's files until they are uploaded. */
  readonly links: string;
  /** Data that the log lacks (quarantine-folder.ts). */
  readonly quarantine: string;
  /** The socket for the master's syncs, with `durability: OnSync`. */
  readonly syncSocket: string;
  /** Files that the log has, but this member's `exclude` matches. */
  readonly excluded: string;
  /** What a restore in place downloads before it stops the master. */
  readonly undo: string;
  /** The folder for acknowledged writes that the log may lack, with `barrier.waitFor: Standby`. */
  readonly tail: string;
  /** The file in which version 0.4.0 and earlier keep those writes. */
  readonly version1Tail: string;
  /** The files of `metamaster copy-volumes` (tools/copy/target-volume.ts). */
  readonly copy: string;
  /** This folder exists until that command has finished. Until then, no member may start. */
  readonly unfinishedCopy: string;

  constructor(dataDirectory: string) {
    this.root = `${dataDirectory}/.metamaster`;
    this.state = `${this.root}/state.json`;
    this.covered = `${this.root}/covered`;
    this.ownFiles = `${this.root}/own-files`;
    this.founder = `${this.root}/founder`;
    this.inputsChanged = `${this.root}/inputs-changed`;
    this.alive = `${this.root}/alive`;
    this.incoming = `${this.root}/incoming`;
    this.staging = `${this.root}/staging`;

    this.verified = `${this.root}/verified.json`;

    this.links = `${this.root}/links`;
    this.quarantine = `${this.root}/quarantine`;
    this.syncSocket = `${this.root}/sync.sock`;
    this.excluded = `${this.root}/excluded`;
    this.undo = `${this.root}/undo`;
    this.tail = `${this.root}/tail-files`;
    this.version1Tail = `${this.root}/tail`;
    this.copy = `${this.root}/copy`;
    this.unfinishedCopy = `${this.copy}/unfinished`;
  }
}
