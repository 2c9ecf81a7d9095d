"""Creates the TLS context, and keeps it usable when gevent patches the module ssl."""

import os
import ssl

from ._errors import InvalidArgumentError


def tls_context(ca: str | os.PathLike[str] | ssl.SSLContext | None, used: bool) -> ssl.SSLContext:
    """Takes the option ca, and whether any address starts with https."""
    adapt_to_gevent(ca)
    if isinstance(ca, ssl.SSLContext):
        return ca
    if ca is None:
        # Loading the system's CAs is slow.
        return ssl.create_default_context() if used else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if isinstance(ca, str) and "-----BEGIN" in ca:
            context.load_verify_locations(cadata=ca)
        else:
            context.load_verify_locations(cafile=ca)
    except (OSError, TypeError, ValueError) as error:
        message = f"ca must be the path or the content of a PEM file with certificates: {error}"
        raise InvalidArgumentError(message) from None
    return context


def adapt_to_gevent(context: object) -> None:
    """Converts a context that was created before gevent's patch, as with `gunicorn --preload`.

    Such a context creates sockets that do not work with gevent. It cannot be copied, because Python
    does not reveal its client certificate. But gevent's subclass adds no state, so the context can
    change its class.
    """
    patched = ssl.SSLContext
    if not patched.__module__.startswith("gevent.") or isinstance(context, patched):
        return
    original = patched.__bases__[0]
    if type(context) is original:
        context.__class__ = patched
    elif isinstance(context, original):
        raise InvalidArgumentError(
            f"The {type(context).__name__} in the option ca does not work with gevent. Call "
            "gevent.monkey.patch_all() before all other imports, or pass the path of a PEM file."
        )
