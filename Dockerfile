# One image for the operator and the sidecar: Node, the bundled programs, and the packages that can't be bundled. No shell, no root, nothing is written but to /tmp and mounted volumes.
#
#   docker build -t metamaster --build-arg VERSION=$(git describe --always) .
#
# It is laid out by scripts/app-tree.js; the end-to-end tests make the same image without Docker (e2e/scenarios/images.ts).
FROM node:24.21.0-bookworm-slim@sha256:0e0ff40c39bc087845bfb27465a0df4ea419520094bc35842ff83dd8cbe6f9b6 AS build
WORKDIR /src
COPY package.json package-lock.json ./
COPY api/package.json api/
COPY crds/package.json crds/
COPY operator/package.json operator/
COPY kubectl/package.json kubectl/
COPY sidecar/package.json sidecar/
COPY examples/kv-master/package.json examples/kv-master/
COPY examples/changes-to-kafka/package.json examples/changes-to-kafka/
COPY bench/package.json bench/
COPY e2e/package.json e2e/
# No scripts: nothing of what ends up in the image is made by one.
RUN npm ci --no-audit --no-fund --loglevel=error --ignore-scripts
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev make
COPY . .
RUN make native && (cd dist/sidecar/app && ls sync-barrier.so hold hold-replies) && npx tsc -p tsconfig.json && node scripts/bundle.js && node scripts/app-tree.js /out sidecar operator

FROM gcr.io/distroless/cc-debian12:nonroot@sha256:9dac0a79194e45a7da0158a9c6da57b217585af0786db3845d1f0ec1a0dd182f
ARG VERSION=dev
LABEL org.opencontainers.image.title="MetaMaster" \
      org.opencontainers.image.description="Operator and sidecar that make RocksDB-backed metadata masters highly available on Kubernetes and a bucket" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}"
COPY --from=build /usr/local/bin/node /bin/node
COPY --from=build /out/ /
# PATH and METAMASTER_CONFIG are for people: `kubectl exec POD -c metamaster -- metamaster status`. The two of malloc's take about 20 MB off the resident memory.
ENV PATH=/bin:/app/sidecar/bin \
    METAMASTER_CONFIG=/etc/metamaster/metamaster.yaml \
    MALLOC_ARENA_MAX=2 \
    MALLOC_MMAP_THRESHOLD_=1048576
WORKDIR /app
USER 65532:65532
# The sidecar's command line; the operator is ["/bin/node", "/app/dist/operator/src/main.js"].
ENTRYPOINT ["/bin/node", "/app/sidecar/bin/metamaster.js"]
