package access

import (
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"holdfast/internal/secrets"
	"holdfast/stock"
)

// ErrQuestions means that a file of questions is unreadable or invalid.
var ErrQuestions = errors.New("access: questions")

// MaxQuestionBytes limits a question and an answer. A problem must have room for the question.
const MaxQuestionBytes = 200

// Question is part of the waiting room's challenge. Its answer is a secret, like a key.
type Question struct{ Question, Answer string }

// LoadQuestions reads a YAML list of {question, answer}. Errors wrap ErrQuestions.
func LoadQuestions(path string) ([]Question, error) {
	text, _, err := secrets.Read(path)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrQuestions, err)
	}
	var list []map[string]string
	if yaml.Unmarshal(text, &list) != nil || len(list) == 0 { // The error may quote an answer.
		return nil, fmt.Errorf(`%w: %s: must be a YAML list of {question: "...", answer: "..."}`, ErrQuestions, path)
	}
	questions := make([]Question, len(list))
	for i, fields := range list {
		if len(fields) > 2 {
			return nil, fmt.Errorf("%w: %s: entry %d: unknown field; use question and answer", ErrQuestions, path, i+1)
		}
		for _, name := range []string{"question", "answer"} {
			if reason := stock.CheckText(strings.TrimSpace(fields[name]), 1, MaxQuestionBytes); reason != "" {
				return nil, fmt.Errorf("%w: %s: entry %d: %s %s", ErrQuestions, path, i+1, name, reason)
			}
		}
		questions[i] = Question{fields["question"], fields["answer"]}
	}
	return questions, nil
}
