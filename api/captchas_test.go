package api

import (
	"encoding/base64"
	"fmt"
	"image"
	"image/png"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"holdfast/api/waitingroom"
)

func inCaptchaRoom(t *testing.T, test func(*testing.T, *room)) {
	inRoom(t, func(t *testing.T, s *room) {
		s.leader.state.Captcha = true
		test(t, s)
	})
}

// captcha returns a new challenge and its solution.
func (s *room) captcha(user string, audio bool) (m map[string]any, solution string) {
	s.t.Helper()
	m = s.want(s.join(s.identity(user), "", "", audio), 403, "challenge_required")
	return m, waitingroom.NewSigner(ticketKey).Solution(m["challenge"].(string))
}

func TestCaptchaDiffersForEachJoinAndWorksOnEveryNode(t *testing.T) {
	inCaptchaRoom(t, func(t *testing.T, s *room) {
		other := newRoom(t, s.leader)
		m, solution := s.captcha("ann", false)
		if twin, _ := other.captcha("ann", false); twin["challenge"] == m["challenge"] || twin["captcha"] == m["captcha"] {
			t.Error("two joins at the same instant got the same CAPTCHA")
		}
		file := strings.TrimPrefix(m["captcha"].(string), "data:image/png;base64,")
		picture, err := png.Decode(base64.NewDecoder(base64.StdEncoding, strings.NewReader(file)))
		if err != nil || len(picture.(*image.Paletted).Palette) != 2 {
			t.Errorf("not a picture with two colours: %v", err)
		}
		other.pass(time.Second)
		other.want(other.join(s.identity("ann"), m["challenge"], solution[:3]+" "+solution[3:]), 201, "")
	})
}

func TestCaptchaRejectsTheRightAnswer(t *testing.T) {
	type attempt struct{ user, challenge, answer string }
	send := func(s *room, a *attempt) response { return s.join(s.identity(a.user), a.challenge, a.answer) }
	for name, prepare := range map[string]func(*room, *attempt){
		"a second time":        func(s *room, a *attempt) { s.want(send(s, a), 201, "") },
		"after a wrong answer": func(s *room, a *attempt) { send(s, &attempt{a.user, a.challenge, "0"}) },
		"of another user":      func(_ *room, a *attempt) { a.user = "bob" },
		"after five minutes":   func(s *room, _ *attempt) { s.pass(5 * time.Minute) },
		"in a new queue":       func(s *room, _ *attempt) { s.leader.change(func() { s.leader.state.ID++ }) },
		"after a newer CAPTCHA was answered": func(s *room, a *attempt) {
			m, solution := s.captcha("ann", false)
			s.pass(time.Second)
			s.want(s.join(s.identity("ann"), m["challenge"], solution), 201, "")
		},
		"to a forged challenge": func(_ *room, a *attempt) {
			a.challenge = "AAAAAAAA" + a.challenge[8:]
			a.answer = waitingroom.NewSigner(ticketKey).Solution(a.challenge)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCaptchaRoom(t, func(t *testing.T, s *room) {
				m, solution := s.captcha("ann", false)
				a := &attempt{"ann", m["challenge"].(string), solution}
				s.pass(time.Second)
				prepare(s, a)
				s.pass(time.Second)
				if next := s.want(send(s, a), 403, "challenge_required"); next["captcha"] == nil {
					t.Errorf("no new CAPTCHA: %v", next)
				}
			})
		})
	}
}

func TestCaptchaSolutionNeedsTheKey(t *testing.T) {
	if waitingroom.NewSigner(ticketKey).Solution("token") == waitingroom.NewSigner(nil).Solution("token") {
		t.Error("the token alone gives the solution")
	}
}

func TestCaptchaRecordingIsNoShortcut(t *testing.T) {
	inCaptchaRoom(t, func(t *testing.T, s *room) {
		m, solution := s.captcha("ann", true)
		s.pass(9 * time.Second)
		early := s.want(s.join(s.identity("ann"), m["challenge"], solution, false), 403, "challenge_required")
		if early["challenge"] != m["challenge"] || early["captcha"] != nil {
			t.Errorf("an early answer: %v", early)
		}
		s.pass(time.Second)
		s.want(s.join(s.identity("ann"), m["challenge"], solution, true), 201, "")
		if got := s.counter("holdfast_queue_captchas_total", "medium", "audio"); got != 1 {
			t.Errorf("%v recordings", got)
		}
	})
}

func TestOnlyTheShopCanSkipTheCaptcha(t *testing.T) {
	inCaptchaRoom(t, func(_ *testing.T, s *room) {
		claims := jwt.MapClaims{"sub": "ann", "iat": s.clock.Now().Unix(), "skip_captcha": true}
		s.want(s.join(signIdentity(t, identityKey+"?", claims)), 401, "identity_invalid")
		s.want(s.join(signIdentity(t, identityKey, claims)), 201, "")
		s.want(s.public(postJoin, `{"user":"bob"}`), 201, "")
	})
}

func TestCaptchaFloodLeavesRoomForOthers(t *testing.T) {
	for _, audio := range []bool{false, true} {
		inCaptchaRoom(t, func(t *testing.T, s *room) {
			s.server.captchas.rate = newBucket(4)
			s.server.captchas.burst = 4
			m, solution := s.captcha("ann", false)
			var last response
			for range 3 {
				s.pass(10 * time.Second)
				for i := range 10 {
					last = s.join(s.identity(fmt.Sprint("script", i)), "", "", audio)
				}
			}
			s.wantMembers(s.want(last, 503, "overloaded"), `{"bound":"captchas"}`)
			s.captcha("bob", false)
			s.pass(time.Second / 2)
			s.captcha("bob", true) // The page always starts with a picture.
			s.want(s.join(s.identity("ann"), m["challenge"], solution), 201, "")
		})
	}
}

func BenchmarkRender(b *testing.B) {
	signer := waitingroom.NewSigner(ticketKey)
	for _, medium := range []string{mediumPicture, mediumAudio} {
		b.Run(medium, func(b *testing.B) {
			size := 0
			for i := 0; b.Loop(); i++ {
				size += len(signer.Render(fmt.Sprint(i), medium == mediumAudio))
			}
			b.ReportMetric(float64(size/b.N), "bytes/op")
		})
	}
}
