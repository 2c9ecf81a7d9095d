// Package soaktest sells with every feature at once on real processes, for a long time and under
// faults. It finds what short tests cannot: leaks, and rare meetings of a feature with a fault.
// Run it with "make soak"; docs/design/testing.md describes the flags and the rules. It needs
// Linux.
//
// A run is a sequence of rounds; start reading at TestSoak. A round creates a catalogue of SKUs,
// sells it while faults follow one another, checks it, and measures the nodes. The next round
// deletes that catalogue. One further catalogue is sold and checked in all rounds.
//
// Invariants:
//   - Every call is repeated until its outcome is known, so the check allows no unexplained order.
//   - The node n1 is never restarted and replicates every shard, so no restart hides a leak.
//   - Only the test's goroutine injects faults, and it repairs each before the next.
package soaktest
