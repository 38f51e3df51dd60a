// Package interop has only tests. They use routes with Connect, gRPC and common HTTP routers.
package interop
