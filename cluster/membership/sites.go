package membership

import (
	"context"

	"holdfast/cluster/meta"
)

// Switch begins the change that makes a site the primary site.
func (m *Manager) Switch(ctx context.Context, r meta.SwitchRequest, dryRun bool) (meta.PlanResult, error) {
	return m.change(ctx, meta.Goal{Kind: meta.Switching, Site: r.Site}, dryRun)
}
