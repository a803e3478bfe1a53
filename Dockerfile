# One image for the tracker, the agent, the operator and the command line.
#   docker build -t localhost/skep:dev .
#   docker buildx build --platform linux/amd64,linux/arm64 -t registry.example/skep:VERSION .
# The image supports a read-only root file system with all capabilities dropped. It writes only to /data and /tmp.
# Tags can move, so pin the base image by digest for a reproducible build:
#   docker buildx imagetools inspect node:26-slim       # prints the digest
#   docker build --build-arg NODE=node:26-slim@sha256:... --sbom=true --provenance=mode=max -t registry.example/skep:VERSION .
ARG NODE=node:26-slim
# Docker's legacy builder sets neither BUILDPLATFORM nor TARGETARCH. Buildah rejects this default within FROM.
ARG NATIVE_PLATFORM=${BUILDPLATFORM:-linux}

# This stage builds for any architecture, and the next one runs no command, so no emulation is needed.
# No package needs an install script.
FROM --platform=${NATIVE_PLATFORM} ${NODE} AS build
WORKDIR /source
COPY . .
RUN npm ci --ignore-scripts --engine-strict --no-audit --no-fund
ARG TARGETARCH
RUN npm run release -- folder --output /build ${TARGETARCH:+--arch $TARGETARCH} && mkdir /build/data

FROM ${NODE}
ARG VERSION=0.11.0
# Set the Git commit with --build-arg REVISION=$(git rev-parse HEAD).
ARG REVISION=
LABEL org.opencontainers.image.title="skep" \
      org.opencontainers.image.description="A highly available BitTorrent tracker, replicated with Raft" \
      org.opencontainers.image.licenses="MIT" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
# Probes come from outside the container. The operator relies on this, because older releases have no such flag.
ENV NODE_ENV=production SKEP_DATA_DIR=/data SKEP_HEALTH_HOST=0.0.0.0,::
COPY --from=build --chown=10001:10001 /build/data /data
WORKDIR /app
COPY --from=build /build/skep .
# A numeric user ID lets Kubernetes verify runAsNonRoot.
USER 10001:10001
VOLUME /data
EXPOSE 6969/udp 8167/tcp 8168/tcp 8169/tcp 5560/tcp 5556/udp 8170/tcp
# There is no HEALTHCHECK, because Kubernetes probes /livez and /readyz. With Docker, use --health-cmd.
HEALTHCHECK NONE
# With the exec form, signals reach Node.js, which shuts down gracefully on SIGTERM.
ENTRYPOINT ["node", "skep.ts"]
