// Package java has only the Go tests of the Java libraries, so that "go test" covers them.
// README.md describes the client, and its package-info.java is where to start reading the code.
package java
