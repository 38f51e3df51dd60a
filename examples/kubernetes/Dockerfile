# The image needs only your program, because the manifests set the user, the volume and the variables:
#
#   CGO_ENABLED=0 GOOS=linux go build -o app . && docker build -t registry.example.com/app:1 .
#
# If the program calls servers with public certificates, start from an image that has the root CAs.
FROM scratch
COPY app /app
ENTRYPOINT ["/app"]
