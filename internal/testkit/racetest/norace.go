//go:build !race

package racetest

// Detector reports whether the race detector is on.
const Detector = false
