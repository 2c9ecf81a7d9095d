package main

import "golang.org/x/sys/windows"

// A console interprets the escape sequences of status lines only on request. A failure is cosmetic.
func init() {
	for _, stream := range []windows.Handle{windows.Stdout, windows.Stderr} {
		var mode uint32
		if err := windows.GetConsoleMode(stream, &mode); err == nil {
			_ = windows.SetConsoleMode(stream, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING)
		}
	}
}
