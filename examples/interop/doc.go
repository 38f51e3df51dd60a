// Package interop has only tests. They use routes with Connect and gRPC, and singletons with gocron.
package interop
