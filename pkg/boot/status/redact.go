package status

// Redact passes each text through mask that may quote the output of a program or a config file. Call it before Conclude.
func (s *Status) Redact(mask func(string) string) {
	texts := []*string{&s.UpgradeProblem, &s.Rollback}
	for i := range s.Phases {
		texts = append(texts, &s.Phases[i].Error)
	}
	for i := range s.Processes {
		texts = append(texts, &s.Processes[i].Message, &s.Processes[i].LastError)
	}
	if c := s.Config; c != nil {
		texts = append(texts, &c.Problem, &c.ReloadError)
	}
	if s.Health != nil {
		texts = append(texts, &s.Health.Text)
		for i := range s.Health.Failing {
			texts = append(texts, &s.Health.Failing[i].Text)
		}
	}
	if s.Backup != nil {
		texts = append(texts, &s.Backup.Error)
	}
	for _, text := range texts {
		*text = mask(*text)
	}
}

// Redact passes the text of each finding through mask.
func (w *Workloads) Redact(mask func(string) string) {
	for _, findings := range [][]Finding{w.Problems, w.Warnings} {
		for i := range findings {
			findings[i].Text = mask(findings[i].Text)
		}
	}
}
