# One node of the tableserver example. `scripts/image.sh` builds the static binaries on
# the host and prepares the build context, so the build pulls no base image.
FROM scratch

# A new volume at /data inherits the owner of this empty directory. The image has
# no shell that could change the owner later.
COPY --chown=65532:65532 data /data
COPY tableserver /tableserver
# The CLI, for operators: docker exec NODE /clusterkit status --addr 127.0.0.1:8080
COPY clusterkit /clusterkit

USER 65532:65532
VOLUME /data
ENV DATA_DIR=/data HTTP_ADDR=:8080 KV_ADDR=:8180
EXPOSE 8080 8180 9001 10001/tcp 10001/udp

# With TLS_HTTP or AUTH_READS, give the CLI its credentials: CLUSTERKIT_CA, _CERT and _KEY, or CLUSTERKIT_TOKEN.
HEALTHCHECK --interval=2s --timeout=3s --start-period=10s --retries=3 CMD ["/clusterkit", "status"]
ENTRYPOINT ["/tableserver"]
