# One node of the tableserver example. `scripts/image.sh` builds the static binaries on
# the host and prepares the build context, so the build pulls no base image.
FROM scratch

# A new volume at /data inherits the owner of this empty directory. The image has
# no shell that could change the owner later.
COPY --chown=65532:65532 data /data
COPY tableserver /tableserver
# The CLI, for operators: docker exec NODE /clusterkit status
COPY clusterkit /clusterkit

USER 65532:65532
VOLUME /data
ENV DATA_DIR=/data HTTP_ADDR=:8080 KV_ADDR=:8180
EXPOSE 8080 8180 9001 10001/tcp 10001/udp

# The CLI reads the node's CLUSTER_SECRET_FILE. With your own certificates, give it CLUSTERKIT_CA, and any other
# credentials that reads need. If you change HTTP_ADDR, set CLUSTERKIT_ADDR to it.
HEALTHCHECK --interval=2s --timeout=3s --start-period=10s --retries=3 CMD ["/clusterkit", "status"]
ENTRYPOINT ["/tableserver"]
