// Package interop has only tests. They use routes with connectrpc.com/connect, and singletons with go-co-op/gocron.
package interop
