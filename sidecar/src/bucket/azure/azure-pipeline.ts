import { newPipeline, type Pipeline } from "@azure/storage-blob";

/**
 * The version of Azure's API that we ask for. The SDK would ask for the newest one, which some
 * accounts refuse while it is new (github.com/Azure/azure-sdk-for-js/issues/23624). This is the
 * oldest version whose listings have the parameter `startFrom`.
 */
const API_VERSION = "2026-02-06";

/** Like the SDK's `newPipeline`, but sets our API version in each request before it is signed. */
export function azurePipeline(...given: Parameters<typeof newPipeline>): Pipeline {
  const pipeline = newPipeline(...given);
  pipeline.factories.push({
    create: (next) => ({
      sendRequest: (request) => {
        request.headers.set("x-ms-version", API_VERSION);
        return next.sendRequest(request);
      },
    }),
  });
  return pipeline;
}
