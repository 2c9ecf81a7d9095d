package access

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestQuestionsFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "questions.yaml")
	for text, want := range map[string]string{
		"- {question: Two and two, answer: 4}":  "",
		"":                                      "YAML list",
		"secret":                                "YAML list",
		"- null":                                "entry 1: question",
		"- {question: q, answer: ' '}":          "entry 1: answer",
		"- {question: q, answer: secret, x: y}": "unknown field",
		"- {answer: secret, question: " + strings.Repeat("q", MaxQuestionBytes+1) + "}": "entry 1: question",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		switch got, err := LoadQuestions(path); {
		case want == "" && slices.Equal(got, []Question{{"Two and two", "4"}}):
		case want == "", !errors.Is(err, ErrQuestions), !strings.Contains(err.Error(), want), strings.Contains(err.Error(), "secret"):
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func TestIdentityEntries(t *testing.T) {
	const key = "hf_0123456789-0123456789-0123456789"
	line, _ := KeyFileLine(Caller{Name: "shop", Role: RoleIdentity}, key)
	asAPIKey, _ := KeyFileLine(Caller{Name: "shop", Role: RoleOrder}, key)
	for _, text := range []string{line, "- name: shop\n  role: identity\n  key: |\n    " + key + "\n"} {
		entries, err := parseKeys([]byte(text))
		if keys := identityKeys(entries); err != nil || len(keys) != 1 || string(keys[0]) != key {
			t.Fatalf("%q, %v", keys, err)
		}
	}
	var many string
	for _, c := range "123456789" {
		many += strings.Replace(line, key, key+string(c), 1) + "\n"
	}
	for text, want := range map[string]string{
		line + "\n" + asAPIKey:                            "same sha256",
		strings.Replace(line, "identity", "order", 1):     "use name, role and sha256",
		strings.Replace(asAPIKey, "order", "identity", 1): "use name, role and key",
		strings.Replace(line, key, key[:31], 1):           "key must be 32",
		many:                                              "more than 8",
	} {
		if _, err := parseKeys([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hf_") {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}
