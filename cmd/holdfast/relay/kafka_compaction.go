package relay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// policyLifetime limits for how long the relay writes to a topic that has become compacted.
const policyLifetime = 10 * time.Second

var errCompacted = errors.New("compaction would delete all but the last event of each SKU")

// needsHistory takes a type or a prefix of types. An event about the stock is superseded by the
// next one of its SKU. Other events, such as a payment or an adjustment, are not.
func needsHistory(prefix string) bool { return !strings.HasPrefix(prefix, "stock") }

// allowsCompaction also examines the events, because the state file can have some from a run with
// other types.
func (k *Kafka) allowsCompaction(events []item) bool {
	if len(k.cfg.Types) == 0 || slices.ContainsFunc(k.cfg.Types, needsHistory) {
		return false
	}
	return !slices.ContainsFunc(events, func(e item) bool { return needsHistory(e.labels.Type) })
}

// checkCompaction returns an error if the topic may lose events that Kafka has acknowledged. That
// includes a topic whose policy cannot be read.
func (k *Kafka) checkCompaction(ctx context.Context, p *producer, events []item) error {
	if time.Now().Before(p.policyValidUntil) || k.allowsCompaction(events) {
		return nil
	}
	policy, err := p.cleanupPolicy(ctx, k.cfg.Topic)
	if err != nil {
		return fmt.Errorf("cannot read cleanup.policy to rule out compaction: %w", err)
	}
	if strings.Contains(policy, "compact") {
		return fmt.Errorf("cleanup.policy is %s: %w", policy, errCompacted)
	}
	p.policyValidUntil = time.Now().Add(policyLifetime)
	return nil
}

func (p *producer) cleanupPolicy(ctx context.Context, topic string) (string, error) {
	const name = "cleanup.policy"
	req := kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{name},
	}}}
	p.connectErr.Store(nil)
	resp, err := req.RequestWith(ctx, p.client)
	if err != nil {
		return "", p.explain(err)
	}
	for _, resource := range resp.Resources {
		if err := kerr.ErrorForCode(resource.ErrorCode); err != nil {
			return "", err
		}
		for _, c := range resource.Configs {
			if c.Name == name && c.Value != nil {
				return *c.Value, nil
			}
		}
	}
	return "", fmt.Errorf("the response lacks the setting: %w", kerr.InvalidConfig)
}
