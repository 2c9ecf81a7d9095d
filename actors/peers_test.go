package actors

import "sync"

// peers are the other voters of a testLog. They acknowledge at once unless they are silent.
type peers struct {
	mu   sync.Mutex // guards the fields below
	sent uint64
	// answered is the highest number that a majority answered, by term.
	answered map[uint64]uint64
	news     chan struct{}
	// silent peers acknowledge only through the method answer.
	silent            bool
	prompts, resigned int
	// resign is called, when set, by Resign.
	resign func()
}

func newPeers(silent bool) *peers {
	return &peers{answered: make(map[uint64]uint64), news: make(chan struct{}), silent: silent}
}

// withPeers gives a node other voters.
func withPeers(p *peers) func(*ReplicaConfig) {
	return func(c *ReplicaConfig) { c.Log.(*testLog).peers = p }
}

// send simulates an unacknowledged heartbeat and returns its number.
func (p *peers) send() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent++
	return p.sent
}

// answer simulates a majority's acknowledgement of a message in a term.
func (p *peers) answer(number, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answered[term] = max(p.answered[term], number)
	close(p.news)
	p.news = make(chan struct{})
}

func (p *peers) last() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sent
}

func (p *peers) prompted() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.prompts
}

func (p *peers) resignations() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.resigned
}

// mute turns automatic acknowledgements off or on.
func (p *peers) mute(silent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.silent = silent
}

func (l *testLog) Sent() uint64 {
	if l.peers == nil {
		return 0
	}
	return l.peers.last()
}

// Confirmed: the only voter is a majority by itself.
func (l *testLog) Confirmed(mark, term uint64) bool {
	p := l.peers
	if p == nil {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.answered[term] > mark
}

func (l *testLog) Heard() <-chan struct{} {
	p := l.peers
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.news
}

func (l *testLog) Prompt() {
	p := l.peers
	if p == nil {
		return
	}
	number := p.send()
	p.mu.Lock()
	p.prompts++
	silent := p.silent
	p.mu.Unlock()
	l.mu.Lock()
	term, leads := l.term, l.leads
	l.mu.Unlock()
	if !silent && leads {
		p.answer(number, term)
	}
}

func (l *testLog) Resign() {
	p := l.peers
	if p == nil {
		return
	}
	p.mu.Lock()
	p.resigned++
	resign := p.resign
	p.mu.Unlock()
	if resign != nil {
		resign()
	}
}
