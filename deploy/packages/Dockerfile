# Build it in the folder of `make packages`, which has the tarball: docker build -t oarlock:@VERSION@ dist
# BASE needs the libraries that REQUIREMENTS names.
ARG BASE=debian:12-slim

FROM scratch AS tarball
ADD @TARBALL@.tar.gz /
WORKDIR /empty

FROM $BASE
LABEL org.opencontainers.image.title=Oarlock org.opencontainers.image.version=@VERSION@ \
      org.opencontainers.image.licenses=Apache-2.0
COPY --from=tarball /@TARBALL@/bin/ /usr/local/bin/
COPY --from=tarball /@TARBALL@/share/doc/oarlock/ /usr/local/share/doc/oarlock/
# For webhooks, health checks and Prometheus with public certificates. Debian's images have no CAs.
COPY ca-certificates.crt /etc/ssl/certs/
COPY --from=tarball --chown=65532:65532 /empty/ /var/lib/oarlock/
USER 65532:65532
# Without --data-dir, the data is below the working directory. The image sets nothing else, because its flags and
# variables would override a settings file.
WORKDIR /var/lib/oarlock
VOLUME /var/lib/oarlock
# Port 2181 is for ZooKeeper clients, and closed without --zookeeper-listen.
EXPOSE 2181 2379 2380
ENTRYPOINT ["/usr/local/bin/oarlockd"]
