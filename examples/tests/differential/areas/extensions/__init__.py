"""CRDs with several versions, and admission and conversion webhooks."""

from dataclasses import replace

from ...area import Area
from ...kinds import CRD
from ...writes import DIVERGES
from .crd_versions import crd_versions
from .mock import serve_webhooks
from .steps import CONFIGURATIONS, affected_by_listed_fault, extension_view
from .webhooks import webhooks

KINDS = " ".join([*CONFIGURATIONS, CRD])
CRD_VERSIONS = Area(
    crd_versions,
    KINDS,
    programs=(),
    response_view=extension_view,
    setup=serve_webhooks,
    cleanup=KINDS,
    stock_fault=DIVERGES,
    affected_by_stock_fault=affected_by_listed_fault,
)
AREAS = {"crd-versions": CRD_VERSIONS, "webhooks": replace(CRD_VERSIONS, generate=webhooks)}
