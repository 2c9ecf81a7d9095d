package holdfast;

import holdfast.model.Check;
import java.util.List;

/**
 * Whether a node can serve requests.
 *
 * @param ready all checks have passed, apart from advisory ones
 * @param checks the result of each check
 */
public record Readiness(boolean ready, List<Check> checks) {}
