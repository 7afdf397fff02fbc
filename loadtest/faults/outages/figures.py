"""Computes the figures of one trial from what clients and the webhook saw, and judges them."""

from dataclasses import dataclass, field

from scenarios import Scenario

DIVERTED_MAX = 0.01
ALERT_SECONDS_MAX = 60
ATTEMPTS_MAX = 1.2
RECOVERY_SECONDS_MAX = 120
# A trial that sends less of its planned traffic has not tested its rate.
SENT_SHARE_MIN = 0.9

COLUMNS = [
    "fault",
    "rate",
    "requests",
    "failed",
    "cut streams",
    "attempts",
    "diverted",
    "slowest",
    "alert",
    "recovery",
    "resolved",
]


@dataclass(frozen=True)
class Call:
    sent_at: float
    seconds: float
    # The first choice can serve it in spite of the fault.
    is_healthy: bool
    is_stream: bool
    is_complete: bool
    is_from_first_choice: bool
    attempts: int


@dataclass(frozen=True)
class Alert:
    received_at: float
    status: str
    reason: str


@dataclass
class Figures:
    scenario: Scenario
    rate: float
    calls: list[Call] = field(default_factory=list)
    alerts: list[Alert] = field(default_factory=list)
    began_at: float = 0
    repaired_at: float = 0
    recovery_seconds: float | None = None

    def during_fault(self) -> list[Call]:
        return [
            call
            for call in self.calls
            if self.began_at <= call.sent_at < self.repaired_at
        ]

    def cut_streams(self) -> int:
        """Streams that had output when the fault began. No gateway can repeat them."""
        return sum(
            call.is_stream and call.is_from_first_choice and not call.is_complete
            for call in self.calls
            if call.sent_at <= self.began_at
        )

    def failed(self) -> int:
        return sum(not call.is_complete for call in self.calls) - self.cut_streams()

    def attempts(self) -> float:
        """Per request during the fault. Without a fallback, only its second half counts as lasting."""
        calls = self.during_fault()
        if not self.scenario.has_fallback:
            middle = (self.began_at + self.repaired_at) / 2
            calls = [call for call in calls if call.sent_at >= middle]
        # Rounded, because each node carries a fraction of a retry into this time.
        return round(sum(call.attempts for call in calls) / max(len(calls), 1), 2)

    def diverted(self) -> float | None:
        healthy = [call for call in self.during_fault() if call.is_healthy]
        diverted = sum(not call.is_from_first_choice for call in healthy)
        return diverted / len(healthy) if healthy else None

    def firing(self) -> list[Alert]:
        return [alert for alert in self.alerts if alert.status == "firing"]

    def alert_seconds(self) -> float | None:
        firing = self.firing()
        return firing[0].received_at - self.began_at if firing else None

    def resolved_seconds(self) -> float | None:
        """From the repair until no alert is firing any more."""
        latest = {alert.reason: alert.status for alert in self.alerts}
        if set(latest.values()) != {"resolved"}:
            return None
        return self.alerts[-1].received_at - self.repaired_at

    def misses(self) -> list[str]:
        has_fallback = self.scenario.has_fallback
        needs_alert = self.scenario.needs_alert
        planned = self.rate * (self.repaired_at - self.began_at)
        reasons = [alert.reason for alert in self.firing()]
        checks = {
            "too few requests were sent": len(self.during_fault())
            < SENT_SHARE_MIN * planned,
            "requests failed": has_fallback and self.failed() > 0,
            "retries exceeded the budget": not has_fallback
            and self.attempts() > ATTEMPTS_MAX,
            "healthy traffic was diverted": (self.diverted() or 0) >= DIVERTED_MAX,
            "no alert in time": needs_alert
            and not is_within(self.alert_seconds(), ALERT_SECONDS_MAX),
            "a false alert": not needs_alert and bool(reasons),
            "an alert was repeated": len(reasons) > len(set(reasons)),
            "traffic did not return": not is_within(
                self.recovery_seconds, RECOVERY_SECONDS_MAX
            ),
            "the alert was not resolved after the repair": bool(reasons)
            and not is_within(self.resolved_seconds(), RECOVERY_SECONDS_MAX),
        }
        return [miss for miss, is_missed in checks.items() if is_missed]

    def row(self) -> list[str]:
        diverted = self.diverted()
        slowest = max(call.seconds for call in self.calls)
        times = [
            slowest,
            self.alert_seconds(),
            self.recovery_seconds,
            self.resolved_seconds(),
        ]
        return [
            self.scenario.name,
            f"{self.rate:g}/s",
            f"{len(self.calls):,}",
            f"{self.failed():,}",
            str(self.cut_streams()),
            f"{self.attempts():.2f}",
            "-" if diverted is None else f"{100 * diverted:.1f} %",
            *("-" if seconds is None else f"{seconds:.0f} s" for seconds in times),
        ]


def is_within(seconds: float | None, limit: float) -> bool:
    return seconds is not None and 0 <= seconds <= limit
