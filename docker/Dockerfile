# The image of Tyr, which also has the mock provider. From the root of the repository:
#   docker build -f docker/Dockerfile -t tyr .
#
# To pack programs that are already built, write their files to DIRECTORY/tyr with docker/image-files, and replace
# the stage "build", which then does not run: --build-context build=DIRECTORY
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN scripts/setup-build && scripts/apt-packages python3=python3
# "quick" compiles several times faster, and its programs are a little slower.
ARG PROFILE=release
# The cache keeps what is compiled for the next build.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --profile "$PROFILE" --locked --package gateway --package loadtest --bin tyr --bin mock-llm \
    && docker/image-files "target/$PROFILE/tyr" "target/$PROFILE/mock-llm" /tyr

FROM scratch AS tyr
LABEL org.opencontainers.image.title="Tyr" \
      org.opencontainers.image.description="Gateway for LLM traffic" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /tyr /
USER 65532:65532
# Creates the directory for this user. A new volume takes its owner.
WORKDIR /var/lib/tyr
VOLUME /var/lib/tyr
# Clients, health and metrics, gossip (UDP and TCP), gRPC between nodes. The admin port stays inside the container.
EXPOSE 8080 9091 10101/tcp 10101/udp 10102
STOPSIGNAL SIGTERM
ENTRYPOINT ["tyr"]
CMD ["serve", "--conf", "/etc/tyr"]
