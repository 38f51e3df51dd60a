// Package gin has only a test, which uses a route behind gin. Run it with "scripts/test.sh gin".
package gin
