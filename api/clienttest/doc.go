// Package clienttest tests the Go client against the real server. The tests are here because the
// client imports nothing of the server, not even in its own tests.
package clienttest
