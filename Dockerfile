# Builds two images, for amd64 or arm64: one with the operator and the sidecar, and one with the
# example master. Neither has a shell or runs as root.
#
#   docker build -t metamaster .
#   docker build -t metamaster-kv-master --target kv-master .
#
# The tests lay out the same files without Docker (e2e/scenarios/images.ts).
FROM node:24.21.0-trixie-slim@sha256:173f125896c3b47ddf056734c7ea789d04595a6a08769a8f78e0df642781fb66 AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc libatomic1 libc6-dev make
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
COPY . .
# `make native` succeeds even if the compiler fails, so `ls` checks its files.
# The example master's RocksDB needs libatomic, which the runtime image lacks.
RUN make native && (cd dist/sidecar/app && ls sync-barrier.so hold hold-replies cut-network) \
    && npx tsc -p tsconfig.json && node scripts/bundle.js \
    && node scripts/app-tree.js /out sidecar operator \
    && node scripts/app-tree.js /kv-master examples/kv-master \
    && install -D -t /kv-master/usr/lib /usr/lib/*-linux-gnu/libatomic.so.1

FROM gcr.io/distroless/cc-debian13:nonroot@sha256:e792ab3d241a468a4fd7519ddbbebe66b49b5f365771716ea688ad40b6c6f1c2 AS runtime
COPY --from=build /usr/local/bin/node /bin/node
WORKDIR /app
USER 65532:65532

FROM runtime AS kv-master
COPY --from=build /kv-master/ /
ENV PATH=/bin
ENTRYPOINT ["/bin/node", "/app/dist/examples/kv-master/src/main.js"]

# The last stage is the default target.
FROM runtime AS metamaster
ARG VERSION=dev
LABEL org.opencontainers.image.title="MetaMaster" \
      org.opencontainers.image.description="Operator and sidecar that make RocksDB-backed metadata masters highly available on Kubernetes and a bucket" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}"
COPY --from=build /out/ /
# PATH and METAMASTER_CONFIG are for people: `kubectl exec POD -c metamaster -- metamaster status`. The two of malloc's take about 20 MB off the resident memory.
ENV PATH=/bin:/app/sidecar/bin \
    METAMASTER_CONFIG=/etc/metamaster/metamaster.yaml \
    MALLOC_ARENA_MAX=2 \
    MALLOC_MMAP_THRESHOLD_=1048576
# The sidecar's command line; the operator is ["/bin/node", "/app/dist/operator/src/main.js"].
ENTRYPOINT ["/bin/node", "/app/sidecar/bin/metamaster.js"]
