"""Derives the methods of Holdfast from those of AsyncHoldfast, with their types and docstrings."""

import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from typing import Any, Concatenate, ParamSpec, TypeVar, cast

P = ParamSpec("P")
T = TypeVar("T")


def run(awaitable: Awaitable[T]) -> T:
    """Returns the result of a coroutine that never suspends, because its network blocks."""
    try:
        awaitable.__await__().send(None)
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("A call of the blocking client has suspended.")


class Blocking:
    """A resource whose methods come from `blocking` and `blocking_iterator`."""

    def __init__(self, resource: object) -> None:
        self._resource = resource


def blocking(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def call(self: Blocking, /, *args: Any, **kwargs: Any) -> T:
        return run(method(self._resource, *args, **kwargs))

    return cast("Callable[Concatenate[Any, P], T]", call)


def blocking_iterator(
    method: Callable[Concatenate[Any, P], AsyncIterator[T]],
) -> Callable[Concatenate[Any, P], Iterator[T]]:
    @functools.wraps(method)
    def call(self: Blocking, /, *args: Any, **kwargs: Any) -> Iterator[T]:
        return _iterate(method(self._resource, *args, **kwargs))

    return cast("Callable[Concatenate[Any, P], Iterator[T]]", call)


def _iterate(items: AsyncIterator[T]) -> Iterator[T]:
    while True:
        try:
            item = run(anext(items))
        except StopAsyncIteration:
            return
        yield item
