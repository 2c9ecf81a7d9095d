// This file challenges the joins of browsers, and limits the work of rendering CAPTCHAs.
//
// Invariants:
//
//   - Only a user with a valid identity token causes a rendering.
//   - A user's further CAPTCHAs in a medium get only the rate that the first ones of others leave.
//   - Pictures and recordings share the rate equally, so a flood of one leaves half to the other.
//   - A rendering holds no turn of the joins, so answers do not wait for it.

package api

import (
	"runtime"

	"holdfast/api/waitingroom"
	"holdfast/stock"
)

const (
	// picturesPerProcessor is a rate per second. BenchmarkRender shows the cost of one picture.
	picturesPerProcessor = 200
	// picturesPerRecording is above the ratio of their processor times, because a recording also
	// takes 200 KB until the browser has received it.
	picturesPerRecording = 40

	mediumPicture = "picture"
	mediumAudio   = "audio"
)

// captchaService is the part of a Server that renders and checks CAPTCHAs.
type captchaService struct {
	// users is apart from the window of joins and polls, which would soon overwrite its records.
	users waitingroom.Window
	rate  *fairBucket // in pictures
	burst int64
	turns chan struct{} // one element per running rendering
}

func newCaptchaService() *captchaService {
	perSecond := int64(picturesPerProcessor * runtime.GOMAXPROCS(0))
	return &captchaService{
		rate:  newBucket(perSecond),
		burst: perSecond / 2,
		turns: make(chan struct{}, (halfOfProcessors()+1)/2),
	}
}

// challenge returns nil if the browser's user may have a ticket.
func (req *request) challenge(signer *waitingroom.Signer, j *waitingroom.Join, q *stock.QueueState) *problem {
	captchas := req.server.captchas
	now := stock.TimeOf(req.start)
	c := signer.Challenge(j, q, &captchas.users, now)
	if c == nil {
		return nil
	}
	p := &problem{code: challengeRequired, challenge: c}
	if !c.NewCaptcha {
		return p
	}
	req.endTurn()
	from := sender{caller: mediumPicture}
	if j.Audio {
		from.caller = mediumAudio
		from.extra = picturesPerRecording - 1
	}
	from.repeated = !captchas.users.FirstCaptcha(j.User, from.caller, now)
	if !captchas.rate.allow(from, captchas.burst) {
		return overloaded(boundCaptchas)
	}
	ctx, cancel := req.context()
	defer cancel()
	busy := runInTurn(ctx, captchas.turns, boundCaptchas, func() { p.captcha = signer.Render(c.Token, j.Audio) })
	if busy != nil {
		return busy
	}
	req.scope.metrics.captchas.WithLabelValues(from.caller).Inc()
	return p
}
