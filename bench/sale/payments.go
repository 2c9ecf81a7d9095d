package sale

import "holdfast/stock"

// PaymentKey identifies a payment for an order.
type PaymentKey struct{ Order, Payment string }

// Refunds holds the reason of each refund.
type Refunds map[PaymentKey]string

// RefundsOf converts refunds of the state machine.
func RefundsOf(refunds []stock.Refund) Refunds {
	all := make(Refunds)
	for _, f := range refunds {
		all[PaymentKey{f.Order.String(), f.PaymentID}] = f.Reason.String()
	}
	return all
}

// paymentLog is the combined outcome of all reports of one payment.
type paymentLog struct {
	decided bool
	reason  string // empty if the payment bought its order
}

// Reported records the reply to a reported payment, and returns whether it is the first decision.
// reason is empty unless a refund is due. A decision must never change (R28).
func (l *Log) Reported(u Update, status Status, reason string) (first bool) {
	if status != Accepted && status != Unknown {
		return false
	}
	if reason == "" {
		u.mayBeLate = true
		l.Updated(u, status)
	}
	return l.decide(PaymentKey{u.ID, u.Payment}, status, reason)
}

// Refunded records the reply to marking a payment as refunded. reason is that of the refund.
func (l *Log) Refunded(key PaymentKey, status Status, reason string) {
	if status == Accepted || status == Unknown {
		l.decide(key, status, reason)
	}
}

// Declined records that a confirm refused a payment, which therefore must never buy its order.
func (l *Log) Declined(key PaymentKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.declined[key] = true
}

func (l *Log) decide(key PaymentKey, status Status, reason string) (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.payments[key]
	if !before.decided {
		l.payments[key] = paymentLog{status == Accepted, reason}
	} else if status == Accepted && reason != before.reason {
		l.contradict("payment %+v had the refund reason %q and then %q", key, before.reason, reason)
	}
	return status == Accepted && !before.decided
}

// checkPayment requires that no route has refused the payment that bought an order (R28).
func (s *scan) checkPayment(r *Record) {
	key := PaymentKey{r.ID, r.Payment}
	if s.declined[key] || s.src.Refunds[key] != "" {
		s.sum.Different++
		s.findings.add("%s: payment %+v was refused or refunded, but bought its order", s.src.Name, key)
	}
}

func (l *Log) refundsDue() (n int64) {
	for _, p := range l.payments {
		if p.reason != "" {
			n++
		}
	}
	return n
}

// checkRefunds requires the acknowledged refunds, and allows those with an unknown outcome.
func (s *scan) checkRefunds() {
	s.sum.Refunds = int64(len(s.src.Refunds))
	for key, p := range s.payments {
		if got := s.src.Refunds[key]; p.decided && got != p.reason {
			s.sum.Different++
			s.findings.add("%s: payment %+v has the refund reason %q, not %q", s.src.Name, key, got, p.reason)
		}
	}
	for key := range s.src.Refunds {
		if _, reported := s.payments[key]; !reported {
			s.sum.Unexpected++
			s.findings.add("%s: payment %+v has a refund, but was never reported", s.src.Name, key)
		}
	}
}
