package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/golang-jwt/jwt/v5"
	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

// ErrSignature reports a webhook that is forged, too old, or signed with another secret.
var ErrSignature = errors.New("client: invalid webhook signature")

// VerifyWebhook checks the signature of a request of "holdfast feed relay", and returns its page.
// body must be the raw body. secrets is the content of the relay's secret file, which has two
// secrets during a rotation. With --single, the page has one event and no cursors.
//
// The relay repeats pages, so compare the page's Cursor with the stored cursor
// (docs/guides/webhooks.md).
func VerifyWebhook(secrets string, header http.Header, body []byte) (FeedPage, error) {
	if err := verifySignature(secrets, header, body); err != nil {
		return FeedPage{}, err
	}
	var message Event
	if err := json.Unmarshal(body, &message); err != nil {
		return FeedPage{}, fmt.Errorf("client: decode the webhook: %w", err)
	}
	if message.Type != "feed.page" {
		return FeedPage{Events: []Event{message}}, nil
	}
	var page FeedPage
	if err := json.Unmarshal(message.Data, &page); err != nil {
		return FeedPage{}, fmt.Errorf("client: decode the webhook's page: %w", err)
	}
	return page, nil
}

func verifySignature(secrets string, header http.Header, body []byte) error {
	failure := errors.New("client: the webhook secret is empty; pass the content of the relay's --secret-file")
	for secret := range strings.FieldsSeq(secrets) {
		verifier, err := webhooks.NewWebhook(secret)
		if err != nil {
			return errors.New("client: the webhook secret is not whsec_ and base64; pass the content of the relay's --secret-file")
		}
		err = verifier.Verify(body, header)
		if err == nil {
			return nil
		}
		failure = fmt.Errorf("%w: %w; pass the raw body, and check the secret and both clocks", ErrSignature, err)
	}
	return failure
}

// SignIdentity returns an identity token, with which the user's browser joins the queue of a SKU.
// If sku is "", the token is valid for all SKUs. key is a key with the role identity. It may be the
// content of a key file, with its newline. Sign a token for each visit, because it expires after
// identity_ttl_ms.
func SignIdentity(key, user, sku string) (string, error) {
	return signIdentity(key, user, sku, false)
}

// SignIdentitySkippingCaptcha is SignIdentity for a user whom the shop has checked in another way,
// and who therefore joins without a CAPTCHA.
func SignIdentitySkippingCaptcha(key, user, sku string) (string, error) {
	return signIdentity(key, user, sku, true)
}

func signIdentity(key, user, sku string, skipCaptcha bool) (string, error) {
	key = strings.TrimSpace(key)
	switch {
	case len(key) < minIdentityKeyBytes:
		return "", errors.New("client: the identity key is too short; pass the key from 'holdfast keys new --role identity', not its file name")
	case user == "" || len(user) > MaxUserBytes:
		return "", fmt.Errorf("client: the user of an identity token must have 1 to %d bytes", MaxUserBytes)
	case !utf8.ValidString(user) || !utf8.ValidString(sku):
		return "", ErrNotUTF8
	}
	claims := jwt.MapClaims(optional(object{"sub": user, "iat": time.Now().Unix()}, "aud", sku))
	if skipCaptcha {
		claims["skip_captcha"] = true
	}
	return jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(key))
}
