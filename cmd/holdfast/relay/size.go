package relay

import "time"

const (
	// firstPageBytes is below 100 KB, the lowest default limit of common frameworks.
	firstPageBytes = 64 << 10
	// After a page was too large, the size stays for a while. That time doubles whenever a larger
	// page fails again, so that a fixed limit costs few requests.
	firstSizeHold = 2 * time.Second
	maxSizeHold   = 5 * time.Minute
)

// pageSize follows the largest body that the receiver accepts: it halves after a failure, and
// doubles after a quick success.
type pageSize struct {
	bytes, max int // Invariant: bytes <= max
	hold       time.Duration
	heldUntil  time.Time
}

// shrink is called after a body of this size has failed.
func (p *pageSize) shrink(failed int) { p.bytes = min(p.bytes, failed/2) }

// keep is called when a smaller page has ended a series of failures.
func (p *pageSize) keep() {
	switch since := time.Since(p.heldUntil); {
	case since > maxSizeHold:
		p.hold = firstSizeHold
	case since >= 0:
		p.hold = min(2*p.hold, maxSizeHold)
	}
	p.heldUntil = time.Now().Add(p.hold)
}

// grow is called after the receiver has accepted a body of this size quickly. A page that is less
// than half full proves nothing about larger pages.
func (p *pageSize) grow(accepted int) {
	if accepted > p.bytes/2 && !time.Now().Before(p.heldUntil) {
		p.bytes = min(2*max(p.bytes, accepted), p.max)
	}
}

// release is called when the size has turned out not to be the cause of the failures.
func (p *pageSize) release() {
	p.bytes = max(p.bytes, min(firstPageBytes, p.max))
	p.heldUntil = time.Time{}
}
