"""The faults of the drill."""

from dataclasses import dataclass
from enum import Enum, auto


class Scope(Enum):
    """What a fault affects. All other traffic of the provider is healthy."""

    PROVIDER = auto()
    ENDPOINT = auto()  # the preferred one of two
    CREDENTIAL = auto()  # one of two
    MODEL = auto()  # one of two
    PROMPT = auto()


@dataclass(frozen=True)
class ErrorResponse:
    status: int
    code: str
    retry_after: int | None = None


class NetworkFault(Enum):
    """The values are targets of iptables."""

    RESET = "REJECT --reject-with tcp-reset"
    SILENCE = "DROP"


@dataclass(frozen=True)
class Scenario:
    name: str
    scope: Scope
    fault: ErrorResponse | NetworkFault
    has_fallback: bool = True

    @property
    def needs_alert(self) -> bool:
        return self.scope is not Scope.PROMPT


UNAVAILABLE = ErrorResponse(503, "server_error")
SCENARIOS = [
    Scenario("model-down", Scope.MODEL, UNAVAILABLE),
    Scenario(
        "oversized-prompt", Scope.PROMPT, ErrorResponse(429, "rate_limit_exceeded", 52)
    ),
    Scenario("provider-down", Scope.PROVIDER, UNAVAILABLE),
    Scenario("empty-account", Scope.PROVIDER, ErrorResponse(429, "insufficient_quota")),
    Scenario(
        "refused-credential", Scope.CREDENTIAL, ErrorResponse(401, "invalid_api_key")
    ),
    Scenario("retired-model", Scope.MODEL, ErrorResponse(404, "model_not_found")),
    Scenario("lasting-429", Scope.MODEL, ErrorResponse(429, "rate_limit_exceeded", 2)),
    Scenario("dead-endpoint", Scope.ENDPOINT, NetworkFault.RESET),
    Scenario("power-loss", Scope.PROVIDER, NetworkFault.SILENCE),
    Scenario("no-fallback", Scope.PROVIDER, UNAVAILABLE, has_fallback=False),
]
