# The image has the binary, its licences, root certificates, /data and /tmp.
# docs/operate/containers.md describes how to run it.

# This is the Go of the latest release. make release fails with any other.
FROM golang:1.27.5 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# Without a version, the binary names the release that its sources follow, but no commit.
ARG VERSION
ENV CGO_ENABLED=0
RUN go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$VERSION" -o bin/holdfast ./cmd/holdfast
RUN mkdir -p bin/root/data && mkdir -m 1777 bin/root/tmp
RUN mkdir bin/licenses && cp LICENSE bin/licenses && scripts/release/licenses.sh >bin/licenses/THIRD-PARTY-LICENSES

FROM scratch
# Backups to S3 need the root certificates.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /src/bin/holdfast /bin/holdfast
COPY --from=build /src/bin/licenses /usr/share/doc/holdfast
# A new volume takes its owner and mode from /data or /tmp. COPY keeps the mode only of directories below its source.
COPY --from=build --chown=65532:65532 /src/bin/root /
# dev, export and backup verify --restore write there, as any user, also if the root is read-only.
VOLUME /tmp
ENV PATH=/bin
USER 65532:65532
WORKDIR /data
EXPOSE 6379 16379 7070 7071 7080 7081
# The check asks HOLDFAST_SERVER, by default a node at 127.0.0.1:7070. It depends on no other server.
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m CMD ["holdfast", "wait-ready", "--for=startup", "--timeout=2s"]
ENTRYPOINT ["holdfast"]
CMD ["--help"]
