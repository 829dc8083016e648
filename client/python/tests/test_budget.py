from raftkv._budget import EARNED_BY, MOST_SAVED, Budget


def test_refused_calls_return_later_once_the_budget_is_spent_until_answers_refill_it() -> None:
    budget = Budget()
    within = [budget.pause(1, 60) for _ in range(MOST_SAVED)]
    assert 1 <= min(within) < max(within) <= 1.25
    assert 3 < max(budget.pause(1, 60) for _ in range(100)) <= 5
    assert max(budget.pause(1, 4) for _ in range(100)) <= 2
    for _ in range(100 * EARNED_BY):
        budget.earn()
    assert max(budget.pause(1, 60) for _ in range(100)) <= 1.25
