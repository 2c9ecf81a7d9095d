// Package conformance tests client libraries in any language against real nodes.
// docs/design/conformance.md has the rules for a client, the driver protocol and the format of a
// scenario.
//
// The package consists of tests. Read them in this order:
//
//   - conformance_test.go starts the cluster and one driver per language.
//   - scenario_test.go loads the scenarios, and play_test.go runs their steps.
//   - proxy_test.go injects the faults of faults_test.go, and checks every request on the wire.
//   - ledger_test.go passes the client's results to the sale checker.
//   - mutants_test.go removes one rule from a client, and requires the suite to fail.
//
// Scenarios share the cluster and the driver, and run in parallel. Each has separate SKUs, clients
// and proxy ports. A fault is triggered by a request and never by a timer.
package conformance
