// Package tools pins the development tools. It is a separate module, so programs that embed the library
// do not depend on them. The Makefile builds each tool into bin/ on first use.
package tools
