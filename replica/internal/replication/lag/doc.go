// Package lag decides which followers the commits of a partition wait for.
package lag
