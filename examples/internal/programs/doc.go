// Package programs has no code. Its tests copy the small example programs into a new module, and run them there.
package programs
