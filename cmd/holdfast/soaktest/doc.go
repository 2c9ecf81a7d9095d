// Package soaktest sells with every feature at once on real processes, for a long time and under
// faults. It finds what short tests cannot: leaks, and rare meetings of a feature with a fault.
// Run it with "make soak"; docs/design/testing.md describes the flags and the rules. It needs
// Linux.
//
// A run is a sequence of rounds; start reading at TestSoak. A round creates a catalogue of SKUs,
// sells it while pairs of faults follow one another, checks its stock and its money, and measures
// the nodes. The next round deletes that catalogue. One further catalogue is sold and checked in
// all rounds. After the last round, surviveDisasters restores a backup and promotes the standby.
//
// Invariants:
//   - Every call is repeated until its outcome is known, so the check allows no unexplained order.
//   - The node n1 replicates every shard, and runs through all rounds, so no restart hides a leak.
//   - Only the test's goroutine injects faults. Both faults of a pair end before the next pair.
package soaktest
