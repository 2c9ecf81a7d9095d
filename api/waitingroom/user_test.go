package waitingroom

import (
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

func TestIdentityAtTheWrongTimeNamesTheClock(t *testing.T) {
	const now = 86400
	key := []byte("key")
	for name, claims := range map[string]jwt.MapClaims{
		"issued later":    {"sub": "ann", "iat": now + 3600},
		"valid later":     {"sub": "ann", "iat": now, "nbf": now + 3600},
		"issued long ago": {"sub": "ann", "iat": now - 3600},
		"expired":         {"sub": "ann", "iat": now, "exp": now},
	} {
		token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString(key)
		if err != nil {
			t.Fatal(err)
		}
		_, reason := VerifyIdentity(token, "shoe", [][]byte{key}, time.Minute, time.Unix(now, 0))
		if !strings.Contains(reason, "clock, which shows 1970-01-02T00:00:00Z") {
			t.Errorf("%s: %q", name, reason)
		}
	}
}
