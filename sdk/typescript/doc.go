// Package typescript has only the Go tests of the TypeScript client, so that "go test" covers it.
// README.md describes the client, and src/index.ts is where to start reading its code.
package typescript
