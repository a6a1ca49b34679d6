# Quartet and etcdctl as static programs, without a base image. The build context is the root of the repository.
#
#   --target quartet   is the default, and runs as an unprivileged user; docker-compose.yml and the chart use it
#   --target etcd      runs as root in /var/lib/etcd, for files that were written for etcd's or Bitnami's image
ARG GO_IMAGE=golang:1.26
FROM $GO_IMAGE AS build
WORKDIR /src
COPY . .
RUN . deploy/goenv.sh && \
    sh deploy/docker/layout.sh /image && \
    go build -ldflags=-s -o /image/quartet ./deploy/cmd/quartet && \
    go build -ldflags=-s -o /image/bin/etcdctl go.etcd.io/etcd/etcdctl/v3 && \
    cp /etc/ssl/certs/ca-certificates.crt /image

FROM scratch AS quartet
COPY --from=build /image/quartet /quartet
# Under the name etcd the program is `quartet member`. The link is where etcd's images have etcd.
COPY --from=build /image/bin /usr/local/bin
ENV PATH=/usr/local/bin
# Only the S3 client reads these public CAs. In /etc/ssl, they could also verify clients and peers.
COPY --from=build /image/ca-certificates.crt /usr/share/quartet/ca-certificates.crt
# Volumes take their owner from these.
COPY --from=build --chown=65532:65532 /image/data /data
COPY --from=build --chown=65532:65532 /image/certs /certs
COPY --from=build --chown=65532:65532 /image/restore /restore
# The option WithDataDir of Testcontainers' etcd module selects this directory.
COPY --from=build --chown=65532:65532 /image/data /data.etcd
# COPY keeps the mode of /tmp only as part of its parent directory.
COPY --from=build /image/root /
# There is no WORKDIR, because relative paths in the flags of existing containers start at /.
# Without --data-dir, the program recognizes the image by the path /quartet, and then uses a directory in /data.
USER 65532:65532
ENTRYPOINT ["/quartet"]
CMD ["etcd"]

FROM quartet AS etcd
COPY --from=build /image/etcd /
USER 0:0
WORKDIR /var/lib/etcd
EXPOSE 2379 2380

# The last stage is the default. It must not be root, which without capabilities cannot open the volumes of earlier images.
FROM quartet
