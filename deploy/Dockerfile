# syntax=docker/dockerfile:1
# Builds the working tree for the Compose files: docker build -f deploy/Dockerfile .
# "make release" builds the released image, with the same settings and without Docker.
FROM golang:1.26-bookworm AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# Reported by /version and holdfast_build_info.
ARG COMMIT=
RUN CGO_ENABLED=0 go build -trimpath -ldflags="-s -X holdfast/cmd/holdfast/cli.commit=$COMMIT" -o /out/holdfast ./cmd/holdfast \
 && install -d -o 65532 -g 65532 -m 0750 /out/data \
 && install -d -m 1777 /out/empty/tmp

# The image contains only the binary, CA certificates, /tmp and the data directory.
FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/empty /
COPY --from=build /out/holdfast /holdfast
COPY --from=build --chown=65532:65532 /out/data /var/lib/holdfast
USER 65532:65532
VOLUME /var/lib/holdfast
ENV HOLDFAST_DATA_DIR=/var/lib/holdfast
EXPOSE 8080 8081 8082
# SIGTERM drains the node. The timeout of "docker stop" must exceed --drain-timeout.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/holdfast"]
CMD ["serve"]
# Succeeds once every shard is open. compose.yaml has a variant for TLS and API keys.
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s --retries=3 CMD ["/holdfast", "sku", "list", "--limit", "1"]
