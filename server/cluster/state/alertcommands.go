package state

import (
	"slices"
	"strings"
	"time"
)

// AddAlertReceiver adds a receiver of alerts. The secret comes sealed.
type AddAlertReceiver struct{ Receiver AlertReceiver }

func (*AddAlertReceiver) Kind() kind      { return kindAddAlertReceiver }
func (x *AddAlertReceiver) walk(c *codec) { x.Receiver.walk(c) }

func (x *AddAlertReceiver) apply(e *edit) Result {
	r := x.Receiver
	if refused := r.check(); refused.Code != CodeOK {
		return refused
	}
	switch {
	case e.s.AlertReceiver(r.Name) != nil:
		return refuse(CodeExists, "there is a receiver %s already\n  to change it, remove it first: twinsan alert "+
			"remove %[1]s", r.Name)
	case len(e.s.AlertReceivers) >= maxReceivers:
		return refuse(CodeRefused, "there are %d receivers of alerts, the most that is supported", maxReceivers)
	}
	if refused := e.freshly(r.Secret); refused.Code != CodeOK {
		return refused
	}
	r.Created, r.By = e.env.Now, e.env.Caller
	r.Told, r.Trouble, r.TroubleSince = nil, "", time.Time{}
	e.s.AlertReceivers = append(slices.Clone(e.s.AlertReceivers), &r)
	slices.SortFunc(e.s.AlertReceivers, func(a, b *AlertReceiver) int { return strings.Compare(a.Name, b.Name) })
	e.event(Info, "alert-added", "alerts go to %s at %s", r.Name, r.Server)
	return Result{}
}

// check refuses a receiver that has no meaning.
func (r *AlertReceiver) check() Result {
	switch {
	case !ValidName(r.Name):
		return refuse(CodeInvalid, "%q is not a name for a receiver of alerts: %s", r.Name, NameRule)
	case r.Kind < AlertMail || r.Kind > AlertSyslog || r.Least > AlertUnavailable || r.Server == "" ||
		len(r.To) > maxTo || r.QuietFrom >= 24*60 || r.QuietTo >= 24*60:
		return refuse(CodeInvalid, "the receiver %s has a kind, a server, %d addresses at most, and a quiet time "+
			"within a day", r.Name, maxTo)
	}
	return Result{}
}

// SetAlertReceiver replaces a receiver that nobody has changed since it was read. It keeps what it knows. The secret
// comes sealed.
type SetAlertReceiver struct {
	Receiver AlertReceiver // Created is that of the receiver that was read
}

func (*SetAlertReceiver) Kind() kind      { return kindSetAlertReceiver }
func (x *SetAlertReceiver) walk(c *codec) { x.Receiver.walk(c) }

func (x *SetAlertReceiver) apply(e *edit) Result {
	r := x.Receiver
	old := e.s.AlertReceiver(r.Name)
	switch {
	case old == nil:
		return refuse(CodeNotFound, "there is no receiver of alerts %s\n  see: twinsan alert list", r.Name)
	case !old.Created.Equal(r.Created):
		return refuse(CodeRefused, "the receiver %s was changed at this moment: try again", r.Name)
	case old.Kind != r.Kind:
		return refuse(CodeInvalid, "the receiver %s keeps its kind", r.Name)
	}
	if refused := r.check(); refused.Code != CodeOK {
		return refused
	}
	if refused := e.freshly(r.Secret); refused.Code != CodeOK {
		return refused
	}
	r.Created, r.By = e.env.Now, e.env.Caller
	r.follow(old)
	e.s.AlertReceivers = replace(e.s.AlertReceivers, &r, func(o *AlertReceiver) bool { return o.Name == r.Name })
	e.event(Info, "alert-changed", "the receiver of alerts %s was changed; it is at %s", r.Name, r.Server)
	return Result{}
}

// RemoveAlertReceiver removes a receiver of alerts.
type RemoveAlertReceiver struct{ Name string }

func (*RemoveAlertReceiver) Kind() kind      { return kindRemoveAlertReceiver }
func (x *RemoveAlertReceiver) walk(c *codec) { c.text(&x.Name) }

func (x *RemoveAlertReceiver) apply(e *edit) Result {
	if e.s.AlertReceiver(x.Name) == nil {
		return refuse(CodeNotFound, "there is no receiver of alerts %s\n  see: twinsan alert list", x.Name)
	}
	e.s.AlertReceivers = without(e.s.AlertReceivers, func(r *AlertReceiver) bool { return r.Name == x.Name })
	e.event(Warning, "alert-removed", "alerts do not go to %s any more", x.Name)
	return Result{}
}

// ReportAlerts records an AlertReport.
type ReportAlerts struct{ AlertReport }

func (*ReportAlerts) Kind() kind { return kindReportAlerts }
func (x *ReportAlerts) walk(c *codec) {
	c.text(&x.Receiver)
	c.time(&x.Created)
	c.list(&x.Told, func(c *codec, t *ToldAlert) { t.walk(c) })
	c.list(&x.Over, func(c *codec, k *AlertKey) { k.walk(c) })
	c.text(&x.Trouble)
}

func (x *ReportAlerts) apply(e *edit) Result {
	old := e.s.AlertReceiver(x.Receiver)
	if old == nil || !old.Created.Equal(x.Created) {
		return Result{} // it was removed meanwhile
	}
	r := old.After(&x.AlertReport)
	switch {
	case x.Trouble != "" && old.Trouble == "":
		r.TroubleSince = e.env.Now
		e.event(Warning, "alert-failed", "alerts do not reach %s: %s", r.Name, x.Trouble)
	case x.Trouble == "" && old.Trouble != "":
		r.TroubleSince = time.Time{}
		e.event(Info, "alert-restored", "alerts reach %s again", r.Name)
	}
	e.s.AlertReceivers = replace(e.s.AlertReceivers, r, func(o *AlertReceiver) bool { return o.Name == r.Name })
	return Result{}
}
