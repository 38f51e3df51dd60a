// Package counterpb has the code that protoc has generated from counter.proto. You need protoc only if you change that
// file. Then run this in its directory:
//
//	protoc --go_out=paths=source_relative:. --go-grpc_out=paths=source_relative:. counter.proto
//
// This repository uses protoc-gen-go v1.36.3, because its output does not import package unsafe.
package counterpb
