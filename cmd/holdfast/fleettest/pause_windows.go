package fleettest

import "errors"

// Windows has no signal that suspends a process.
func pause(int) error  { return errors.ErrUnsupported }
func resume(int) error { return errors.ErrUnsupported }
