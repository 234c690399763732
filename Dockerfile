# The image has the binary, its licences and an empty /data. docs/operate/containers.md describes how to run it.

FROM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=unknown
ENV CGO_ENABLED=0
RUN go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$VERSION" -o bin/holdfast ./cmd/holdfast
RUN mkdir bin/data bin/licenses && cp LICENSE bin/licenses && scripts/licenses.sh >bin/licenses/THIRD-PARTY-LICENSES

FROM scratch
COPY --from=build /src/bin/holdfast /bin/holdfast
COPY --from=build /src/bin/licenses /usr/share/doc/holdfast
# A new volume takes its owner from this directory.
COPY --from=build --chown=65532:65532 /src/bin/data /data
ENV PATH=/bin
USER 65532:65532
WORKDIR /data
EXPOSE 6379 16379 7070 7071 7080 7081
# The check asks HOLDFAST_SERVER, by default a node at 127.0.0.1:7070. It depends on no other server.
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m CMD ["holdfast", "wait-ready", "--for=startup", "--timeout=2s"]
ENTRYPOINT ["holdfast"]
CMD ["--help"]
