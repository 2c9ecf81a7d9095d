package racetest_test

import (
	"os"
	"os/exec"
	"testing"

	"holdfast/internal/testkit/racetest"
)

// killed is set in the environment of the process that TestARaceInAKilledProcess starts.
const killed = "RACETEST_KILLED"

type run func() int

func (r run) Run() int { return r() }

// A race fails the run although the process that it happened in was killed, and all tests passed.
func TestARaceInAKilledProcess(t *testing.T) {
	if os.Getenv(killed) != "" {
		race()
		end(t)
	}
	t.Setenv("GORACE", "") // restored by the cleanup
	for _, races := range []bool{false, true} {
		code := racetest.Children{Tests: run(func() int {
			if races {
				cmd := exec.Command(os.Args[0], "-test.run", t.Name())
				cmd.Env = append(os.Environ(), killed+"=1")
				if err := cmd.Run(); err == nil || cmd.ProcessState.ExitCode() != -1 {
					t.Errorf("it was not killed: %v", err)
				}
			}
			return 0
		})}.Run()
		if want := races && racetest.Detector; (code != 0) != want {
			t.Errorf("races: %v, exit code %d", races, code)
		}
	}
}

// race writes to a variable from two goroutines.
func race() {
	n, done := 0, make(chan struct{})
	go func() {
		n++
		close(done)
	}()
	n++
	<-done
}

func end(t *testing.T) {
	p, err := os.FindProcess(os.Getpid())
	if err == nil {
		err = p.Kill()
	}
	if err != nil {
		t.Fatal(err)
	}
	select {}
}
