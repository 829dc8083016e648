//! Wrong histories, made from the true one, which the checker must refuse.

use super::{
    books::{Books, Order, Status, Stock},
    customers::Receipts,
    payments::Charge,
};

/// The checker's complaint, and a change to the books, given a charge of a paid order.
type Forgery = (&'static str, fn(&mut Books, Charge));

fn tea(books: &mut Books) -> &mut Stock {
    books.stocks.get_mut("tea").unwrap()
}

fn order<'a>(books: &'a mut Books, charge: &Charge) -> &'a mut Order {
    books.orders.get_mut(&charge.order).unwrap()
}

const FORGERIES: &[Forgery] = &[
    ("oversold", |books, _| tea(books).available += 1),
    ("wrong supply", |books, _| tea(books).supplied += 1),
    ("lost items", |books, paid| {
        order(books, &paid).status = Status::SoldOut;
        order(books, &paid).held.clear();
        books.charges.retain(|charge| charge.order != paid.order);
    }),
    ("lost order", |books, paid| drop(books.orders.remove(&paid.order))),
    ("invented order", |books, paid| {
        let copy = order(books, &paid).clone();
        books.orders.insert("eve-1".into(), copy);
    }),
    ("two keys", |books, paid| books.charges.push(Charge { key: "other".into(), ..paid })),
    ("shared key", |books, paid| {
        let order = books.orders.keys().find(|key| **key != paid.order).unwrap().clone();
        books.charges.push(Charge { order, ..paid });
    }),
    ("wrong amount", |books, paid| books.charges.push(Charge { amount: 1, ..paid })),
    ("charge without order", |books, paid| {
        books.charges.push(Charge { order: "eve-1".into(), ..paid })
    }),
    ("wrong status", |books, paid| books.charges.retain(|charge| charge.order != paid.order)),
    ("wrong status", |books, paid| order(books, &paid).status = Status::Charging),
    ("ended by a failure", |books, _| {
        books.charges.iter_mut().for_each(|one| one.is_decided = false)
    }),
    ("not one callback", |books, paid| order(books, &paid).waiting = -1),
    ("wrong items", |books, paid| order(books, &paid).held.clear()),
];

pub fn assert_all_are_noticed(books: &Books, receipts: &Receipts) {
    let is_paid = |charge: &&Charge| books.orders[&charge.order].status == Status::Paid;
    let paid = books.charges.iter().find(is_paid).expect("an order was paid");
    for (complaint, forge) in FORGERIES {
        let mut forged = books.clone();
        forge(&mut forged, paid.clone());
        let found = forged.check(receipts, receipts).expect_err(complaint);
        assert!(found.starts_with(complaint), "{found}, instead of {complaint}");
    }
}
