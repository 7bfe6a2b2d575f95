package annulus

import (
	"context"
	"strings"
	"time"
)

// checkCall checks the arguments that all operations have.
func (s *sender) checkCall(ctx context.Context, title string) error {
	if s.timeout <= 0 {
		return invalid(title, "the timeout %v is not positive; pass a positive one to WithTimeout", s.timeout)
	}
	return checkContext(ctx, title)
}

func checkContext(ctx context.Context, title string) error {
	if ctx == nil {
		return invalid(title, "the context is nil; pass context.Background()")
	}
	return nil
}

// checkName checks a key or the name of a lock.
func checkName(title, what, name string) error {
	if name == "" {
		return invalid(title, "the %s is empty; it needs at least one byte", what)
	}
	return nil
}

// checkPositive checks a time that must not be zero or negative.
func checkPositive(title, what string, duration time.Duration) error {
	if duration <= 0 {
		return invalid(title, "the %s %v is not positive; pass a time such as 30*time.Second", what, duration)
	}
	return nil
}

// checkNotNegative checks a time that may be zero.
func checkNotNegative(title, what string, duration time.Duration) error {
	if duration < 0 {
		return invalid(title, "the %s %v is negative; pass 0 or a longer time", what, duration)
	}
	return nil
}

// applyOptions passes each option to set, which is a method of the option's interface.
func applyOptions[Option comparable, Chosen any](title string, options []Option, set func(Option, *Chosen), chosen *Chosen) error {
	var missing Option
	for i, option := range options {
		if option == missing {
			return invalid(title, "option %d is nil; leave it out", i+1)
		}
		set(option, chosen)
	}
	return nil
}

// isHeaderText reports whether a text is not empty, and has only ASCII characters without spaces.
func isHeaderText(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r < '!' || r > '~' })
}
