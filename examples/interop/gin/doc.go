// Package gin has only a test, which uses a route behind gin. Run it with "make test-gin".
package gin
