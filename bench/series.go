package bench

import (
	"context"

	"holdfast/bench/adapter"
)

// Series measures sales in turn, each on new servers. A new cluster mostly waits for its timers, so
// the servers of the next run start during the audit. They never exist during another run's load or
// catch-up. The zero value is ready to use.
type Series struct {
	ahead chan openedTarget // nil unless the next run's target is being opened
}

type openedTarget struct {
	target adapter.Target
	err    error
}

// Run is like the function Run. If next is not nil, it must be the cfg of the following call.
func (s *Series) Run(ctx context.Context, cfg Config, next *Config) (*Result, error) {
	if next != nil {
		cfg.beforeAudit = func() {
			ahead := make(chan openedTarget, 1)
			s.ahead = ahead
			go func() {
				t, err := next.open(ctx)
				ahead <- openedTarget{t, err}
			}()
		}
	}
	if s.ahead == nil {
		return Run(ctx, cfg)
	}
	return runOn(ctx, cfg, s.take)
}

func (s *Series) take() (adapter.Target, error) {
	opened := <-s.ahead
	s.ahead = nil
	return opened.target, opened.err
}

// Close stops the servers of a run that was announced but has not followed.
func (s *Series) Close() error {
	if s.ahead == nil {
		return nil
	}
	if t, err := s.take(); err == nil {
		return t.Close()
	}
	return nil
}
