// This file has the challenge that can precede a ticket: a wait, and optionally a CAPTCHA.
//
// Invariants:
//
//   - The solution is a keyed hash of the token, so every node can compute it, and no client can.
//   - A CAPTCHA is rendered once, in one medium, so a script cannot compare several renderings.
//   - A node checks one answer per CAPTCHA, whether it is right or wrong.

package waitingroom

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"image/color"
	"image/png"
	"strings"
	"sync"

	"github.com/dchest/captcha"

	"holdfast/stock"
)

// A challenge's token is the base64url encoding of these bytes. The signature also covers the SKU,
// the queue id and the user.
//
//	signature (16) | time from which it is valid (8) | random, only with a CAPTCHA (8)
const (
	waitTokenBytes    = signatureBytes + 8
	captchaTokenBytes = waitTokenBytes + 8
)

const (
	// challengeTTLMS limits how long a solved challenge can be kept for later.
	challengeTTLMS = 5 * 60_000
	// audioWaitMS is about the time until the last digit of the shortest recording. So it does not
	// delay a listener, but a script that prefers recordings gets a later cohort.
	audioWaitMS = 10_000
)

// Join is a user's request for a ticket. Challenge and Answer are empty at first.
type Join struct {
	Identity
	SKU, Challenge, Answer string
	// Audio makes a new CAPTCHA a recording instead of a picture.
	Audio bool
}

// Challenge makes a user join again after WaitMS, with Token and the solution of any CAPTCHA.
type Challenge struct {
	Token  string
	WaitMS int64
	// NewCaptcha is set if the user needs the result of Signer.Render to answer.
	NewCaptcha bool
}

// Challenge returns nil if the user has waited and answered as the queue requires. answered records
// the CAPTCHAs that this node has checked.
//
// An early join gets its challenge back unchecked, so it reveals nothing about the solution. It is
// not penalized, because the clock of the issuing node may be ahead. Any other failure leads to a
// new challenge.
func (s *Signer) Challenge(j *Join, q *stock.QueueState, answered *Window, now stock.Time) *Challenge {
	c := Challenge{WaitMS: int64(q.ThinkMS), NewCaptcha: q.Captcha && !j.SkipCaptcha}
	size := waitTokenBytes
	if c.NewCaptcha {
		size = captchaTokenBytes
		c.WaitMS = max(c.WaitMS, stock.MinThinkMS)
	}
	if c.NewCaptcha && j.Audio {
		c.WaitMS = max(c.WaitMS, audioWaitMS)
	}
	if c.WaitMS == 0 {
		return nil
	}
	m := s.challenges.Get().(*mac)
	defer s.challenges.Put(m)
	queue := string(binary.BigEndian.AppendUint64(nil, q.ID))
	sign := func(token []byte) []byte { return m.sign(token[signatureBytes:], j.SKU, queue, j.User) }
	if b := m.decode(j.Challenge); len(b) >= size && hmac.Equal(b[:signatureBytes], sign(b)) {
		switch from := stock.Time(binary.BigEndian.Uint64(b[signatureBytes:])); {
		case from <= now-challengeTTLMS, from > now.Add(2*max(c.WaitMS, audioWaitMS)):
		case now < from:
			return &Challenge{Token: j.Challenge, WaitMS: max(int64(from-now), WindowMS)}
		case !c.NewCaptcha, s.checkAnswer(j, answered, from):
			return nil
		}
	}
	token := make([]byte, size)
	binary.BigEndian.PutUint64(token[signatureBytes:], uint64(now.Add(c.WaitMS)))
	_, _ = rand.Read(token[waitTokenBytes:]) // never fails
	copy(token, sign(token))
	c.Token = encoding.EncodeToString(token)
	return new(c)
}

// checkAnswer uses up the CAPTCHA that is valid from the given time, and the user's older ones.
func (s *Signer) checkAnswer(j *Join, answered *Window, from stock.Time) bool {
	unused := answered.record(answering, Subject{SKU: j.SKU, Name: j.User}, from, challengeTTLMS, 1)
	answer := strings.Join(strings.Fields(j.Answer), "")
	return unused && hmac.Equal([]byte(answer), []byte(s.Solution(j.Challenge)))
}

// Solution returns the six digits of a challenge's CAPTCHA.
func (s *Signer) Solution(token string) string {
	m := s.solutions.Get().(*mac)
	defer s.solutions.Put(m)
	return fmt.Sprintf("%06d", binary.BigEndian.Uint64(m.sign(nil, token))%1_000_000)
}

// Render returns a challenge's CAPTCHA as a data URL: a PNG picture, or a WAV recording. It takes
// milliseconds, so the caller must limit its rate.
func (s *Signer) Render(token string, audio bool) string {
	digits := []byte(s.Solution(token))
	for i := range digits {
		digits[i] -= '0'
	}
	var file bytes.Buffer // Writes to it never fail.
	if audio {
		_, _ = captcha.NewAudio(token, digits, "en").WriteTo(&file)
		return "data:audio/wav;base64," + base64.StdEncoding.EncodeToString(file.Bytes())
	}
	picture := captcha.NewImage(token, digits, captcha.StdWidth, captcha.StdHeight).Paletted
	// The library gives the digits their own colour, by which a script could remove the noise.
	picture.Palette = color.Palette{color.White, color.Black}
	for i, index := range picture.Pix {
		picture.Pix[i] = min(index, 1)
	}
	encoder := png.Encoder{CompressionLevel: png.BestSpeed, BufferPool: &s.pngBuffers}
	_ = encoder.Encode(&file, picture)
	return "data:image/png;base64," + base64.StdEncoding.EncodeToString(file.Bytes())
}

// pngBuffers reuses compressors, which are a thousand times as large as a picture.
type pngBuffers struct{ pool sync.Pool }

func (p *pngBuffers) Get() *png.EncoderBuffer {
	b, _ := p.pool.Get().(*png.EncoderBuffer)
	return b
}

func (p *pngBuffers) Put(b *png.EncoderBuffer) { p.pool.Put(b) }
