import type { ListedObject, ListPage } from "../bucket.ts";
import type { S3Api, S3Folder } from "./s3-api.ts";

type ListRequest = Parameters<S3Api["listObjects"]>[0];

/**
 * A directory bucket lists only whole folders, in no order, and can't start after a key. So a
 * listing walks through the folders in byte order, and skips those before its start.
 *
 * The log is one long folder, which would have to be listed completely each time. So its entries
 * are stored in folders of a thousand slots.
 */
export function withFolders(api: S3Api): S3Api {
  return {
    putObject: (request) => api.putObject({ ...request, key: toStored(request.key) }),
    getObject: (request) => api.getObject({ ...request, key: toStored(request.key) }),
    headObject: (key, signal) => api.headObject(toStored(key), signal),
    deleteObject: (key, signal) => api.deleteObject(toStored(key), signal),
    listObjects: (request) => listSorted(api, request),
    listFolder: (request) => api.listFolder(request),
    createUpload: (key, signal) => api.createUpload(key, signal),
    uploadPart: (...request) => api.uploadPart(...request),
    completeUpload: (upload, etags, signal) => api.completeUpload(upload, etags, signal),
    abortUpload: (upload, signal) => api.abortUpload(upload, signal),
    close: () => api.close(),
  };
}

/** `log/00000000000000012345` is stored as `log/00000000000000012/345`. Keeps the order of keys. */
function toStored(key: string): string {
  return key.replace(/(^|\/)(log\/[0-9]{17})([0-9]{1,3})$/, "$1$2/$3");
}

function fromStored(key: string): string {
  return key.replace(/(^|\/)(log\/[0-9]{17})\/([0-9]{1,3})$/, "$1$2$3");
}

async function listSorted(api: S3Api, request: ListRequest): Promise<ListPage> {
  const { limit, signal } = request;
  const prefix = toStored(request.prefix);
  const startAfter = toStored(request.startAfter ?? "");
  const objects: ListedObject[] = [];
  const walk = async (folder: string): Promise<void> => {
    for (const entry of await entriesOf(api, folder, signal)) {
      if (objects.length > limit) return;
      const name = typeof entry === "string" ? entry : entry.key;
      if (typeof entry !== "string") {
        if (name.startsWith(prefix) && name > startAfter)
          objects.push({ ...entry, key: fromStored(name) });
      } else if (
        (name.startsWith(prefix) || prefix.startsWith(name)) &&
        (name > startAfter || startAfter.startsWith(name))
      )
        await walk(name);
    }
  };
  await walk(prefix.slice(0, prefix.lastIndexOf("/") + 1));
  return { objects: objects.slice(0, limit), more: objects.length > limit };
}

/** Objects and the names of folders, which end in a slash, in byte order. */
async function entriesOf(
  api: S3Api,
  folder: string,
  signal: AbortSignal,
): Promise<readonly (ListedObject | string)[]> {
  const entries = new Map<string, ListedObject | string>();
  for (let token: string | undefined; ;) {
    const page: S3Folder = await api.listFolder({ folder, token, signal });
    for (const object of page.objects) entries.set(object.key, object);
    for (const name of page.folders) entries.set(name, name);
    token = page.next;
    if (token === undefined) break;
  }
  return [...entries].toSorted(([a], [b]) => (a < b ? -1 : 1)).map(([, entry]) => entry);
}
