"""A client for Tallyman's history API. See docs/reference/history-clients.md in the repository."""
from .client import Client
from .errors import (ApiError, BatchIdConflict, Conflict, FrontierConflict, InvalidEvents, ReadFailed, RolledBack,
                     SourceRetired, TallymanError, Unavailable)
from .models import Erasure, Event, NewEvent, Page, Precondition, Receipt, Retirement, Stream
from .reader import Reader

__all__ = ["ApiError", "BatchIdConflict", "Client", "Conflict", "Erasure", "Event", "FrontierConflict",
           "InvalidEvents", "NewEvent", "Page", "Precondition", "ReadFailed", "Reader", "Receipt", "Retirement",
           "RolledBack", "SourceRetired", "Stream", "TallymanError", "Unavailable"]
