// This file recognizes keys by their text, so that a node can reject a key that it cannot verify.

package access

import "strings"

const (
	keyPrefix       = "hf_"
	shadowKeyPrefix = keyPrefix + "shadow_"
	// ShadowOnly in front of any key makes it valid only as a shadow key. It is not hashed.
	ShadowOnly = "shadow."
)

// AsShadowKey turns a result of NewKey into a key that no node accepts as a real key, whatever its
// keys file contains.
func AsShadowKey(key string) string { return shadowKeyPrefix + strings.TrimPrefix(key, keyPrefix) }

func isShadowOnly(key string) bool {
	return strings.HasPrefix(key, ShadowOnly) || strings.HasPrefix(key, shadowKeyPrefix)
}

// HasKey reports whether the Authorization headers, even malformed ones, contain a Holdfast key.
// Other credentials, such as a JWT, are meant for a proxy.
func HasKey(authorization []string) bool {
	return hasWord(authorization, keyPrefix) || hasWord(authorization, ShadowOnly)
}

// HasShadowKey is like HasKey, for the keys that are valid only as shadow keys.
func HasShadowKey(authorization []string) bool {
	return hasWord(authorization, shadowKeyPrefix) || hasWord(authorization, ShadowOnly)
}

func hasWord(headers []string, prefix string) bool {
	separates := func(c rune) bool { return strings.ContainsRune(" \t,:=\"'", c) }
	for _, header := range headers {
		for word := range strings.FieldsFuncSeq(header, separates) {
			if strings.HasPrefix(word, prefix) {
				return true
			}
		}
	}
	return false
}
