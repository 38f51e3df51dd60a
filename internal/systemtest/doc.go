// Package systemtest tests whole clusters through the public API, mostly in virtual time. It has only tests.
//
// CI runs the tests in and below this directory, and "make test" leaves them out.
package systemtest
