// Package repotest checks the repository itself: its layers, its public API, and the links and code in its manual.
// It has only tests.
package repotest
