// Package servers pins the versions of the server programs that "make bench-peers" builds; see go.mod.
package servers
