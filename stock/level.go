package stock

// A feature level is a version of the apply rules, including the state hash, and each release has
// one. Replicas must compute the same state from the same log (R1), so a shard switches to a new
// level at one log index, and only after every replica supports it. The behavior of a released
// level never changes.
const FirstLevel = 1

// Level is the highest feature level that this binary supports. It is a variable only so that tests
// can play the next release; see stocktest.SupportNextLevel.
var Level uint16 = FirstLevel
