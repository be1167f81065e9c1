package status

// Redact passes each text through mask that may quote the output of a program or a config file. Call it before Judge.
func (s *Status) Redact(mask func(string) string) {
	texts := []*string{&s.UpgradeProblem, &s.Rollback}
	for i := range s.Phases {
		texts = append(texts, &s.Phases[i].Error)
	}
	for i := range s.Processes {
		texts = append(texts, &s.Processes[i].Message)
	}
	if c := s.Config; c != nil {
		texts = append(texts, &c.Problem, &c.ReloadError)
	}
	if s.Health != nil {
		texts = append(texts, &s.Health.Text)
	}
	if s.Backup != nil {
		texts = append(texts, &s.Backup.Error)
	}
	for _, text := range texts {
		*text = mask(*text)
	}
	s.Workloads.Redact(mask)
}

// Redact passes the text of each finding through mask. w may be nil.
func (w *Workloads) Redact(mask func(string) string) {
	if w == nil {
		return
	}
	for _, findings := range [][]Finding{w.Problems, w.Warnings} {
		for i := range findings {
			findings[i].Text = mask(findings[i].Text)
		}
	}
}
