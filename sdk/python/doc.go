// Package python has the tests of the Python client in this directory, so that "go test" runs them.
// README.md describes the client.
package python
