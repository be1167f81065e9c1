package volumes

import "slices"

// LeftBehind returns the node that a move of a claim's volume would leave, if that is still in the cluster. It may have the newer files.
func (l List) LeftBehind(claim, to string) (node string, ok bool) {
	i := slices.IndexFunc(l.Volumes, func(v Volume) bool { return v.ClaimName() == claim && v.Node != to })
	if i < 0 || l.Volumes[i].NodeGone {
		return "", false
	}
	return l.Volumes[i].Node, true
}

// IsStranded reports whether a claim's volume is bound to a node that is gone. Only then may it move without a question.
func (l List) IsStranded(claim string) bool {
	return slices.ContainsFunc(l.Volumes, func(v Volume) bool { return v.ClaimName() == claim && v.NodeGone })
}

// IsOn reports whether a claim's volume is bound to node.
func (l List) IsOn(claim, node string) bool {
	return slices.ContainsFunc(l.Volumes, func(v Volume) bool { return v.ClaimName() == claim && v.Node == node })
}
